// Formats the numbers and times of a page that html_pages.cc has laid out. It runs after elements.js.
const UNITS = {'': decimal, ms: ms => duration(ms * 1e3), seconds: s => duration(s * 1e6)};
for (const number of document.querySelectorAll('data')) number.textContent = UNITS[number.dataset.unit](Number(number.value));
for (const time of document.querySelectorAll('time')) time.replaceWith(moment(time.dateTime));
document.querySelector('header').append(zone_note());
