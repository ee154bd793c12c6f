"""Sends each case directly and through outrider, and compares the differences with
docs/http.md.

A difference has a verb, such as "adds to the request", and a subject, such as a header's name. It
is documented if a row of that page has the same verb and names the subject. A difference without a
subject, such as "refuses", needs a row that names a trait of the case.
"""
import collections
import fnmatch
import re
from typing import NamedTuple

from apps.client import Visit
from apps.real_servers import Server, in_front_of
from harness.guide_text import Section

IDEMPOTENT = (b"GET", b"HEAD", b"OPTIONS", b"PUT", b"DELETE")


class Difference(NamedTuple):
    verb: str
    subject: str = None
    detail: str = ""


def listed():
    """Returns the documented differences as (verb, name). A name may end in `*`."""
    section = Section("http", "Differences from a direct connection")
    rows = re.findall(r"^\| ([^|`]+) \| ([^|]*`[^|]*) \|", section.text, re.M)
    return {(verb, name.lower()) for verb, names in rows for name in re.findall(r"`([^`]+)`", names)}


def explanations(difference, case, entries):
    subjects = [difference.subject] if difference.subject else case.names
    return {(verb, name) for verb, name in entries if verb == difference.verb
            and any(fnmatch.fnmatchcase(subject.lower(), name) for subject in subjects)}


def contrast(direct, through):
    return f"directly {direct!r:.300}, through outrider {through!r:.300}"


def compare_fields(direct, through, message):
    """Compares lists of (name, value). The order counts only among headers of one name (RFC 9110, 5.3)."""
    def by_name(fields):
        found = collections.defaultdict(list)
        for name, value in fields:
            # Outrider writes these names itself, in their usual case.
            spelling = name.lower() if name.lower() in ("host", "content-length", "upgrade") else name
            found[name.lower()].append((spelling, value))
        return found

    direct, through = by_name(direct), by_name(through)
    for name in sorted({*direct, *through}):
        before, after = direct[name], through[name]
        if before == after:
            continue
        if name in ("connection", "keep-alive", "transfer-encoding", "te", "proxy-connection", "upgrade"):
            yield Difference("writes for each connection", name)
        elif not after and any(name in value.lower() for _, value in direct["connection"]):
            yield Difference("writes for each connection", "connection")
        else:
            # Some servers join the lines of one name with commas.
            old, new = ([item.strip() for _, value in lines for item in value.split(",")]
                        for lines in (before, after))
            grown = len(new) > len(old) and new[:len(old)] == old
            verb = "adds to" if grown else "replaces in" if after else "removes from"
            yield Difference(f"{verb} the {message}", name, contrast(before, after))


def compare_records(direct, through):
    def fields(record):
        # Whitespace around a header value is not part of it (RFC 9110 section 5.5), but some servers keep it.
        pairs = (line.split(":", 1) for line in record.get("field", []))
        return [(name, value.strip(" \t")) for name, value in pairs if name.lower() != "x-script"]

    yield from compare_fields(fields(direct), fields(through), "request")
    for part in ("method", "target", "version", "client", "body", "trailer"):
        if direct.get(part) != through.get(part):
            detail = contrast(direct.get(part), through.get(part))
            yield Difference(f"changes the {part}", "address" if part == "client" else None, detail)


def stable(response):
    """Returns the headers and the body without the parts that change in every response: the date and the
    multipart boundary."""
    boundary = re.search(rb"boundary=(\w+)", b"".join(response.all("content-type")))

    def plain(text):
        return text.replace(boundary[1], b"") if boundary else text

    fields = [(name.decode(), "" if name.lower() == b"date" else plain(value).decode("latin-1"))
              for name, value in response.fields]
    return fields, plain(response.body)


def compare_responses(direct, through):
    def start(response):
        return [(one.status, one.fields) for one in response.interim], response.status, response.reason

    (fields, body), (fields_through, body_through) = stable(direct), stable(through)
    for before, after in ((start(direct), start(through)), (body, body_through),
                          (direct.trailers, through.trailers)):
        if before != after:
            yield Difference("changes the response", None, contrast(before, after))
            return
    yield from compare_fields(fields, fields_through, "response")


def summary(outcome):
    response = outcome.response
    return (outcome.end, response and response.status, response and response.all("proxy-status"),
            f"received {len(outcome.received)} times")


def is_refusal(outcome):
    return not outcome.received and (not outcome.response or outcome.response.status >= 400)


def is_bad_request(outcome):
    """Returns whether the server's parser refused the request. Only the status is comparable then.

    The body cannot be compared, with or without the sidecar. Tomcat's body quotes whichever bytes have
    arrived so far. Other servers close with unread input, which sends a reset that may cut off their
    response.
    """
    return not outcome.received and outcome.response and outcome.response.status == 400


def compare(case, direct, through):
    """Yields the differences between two outcomes of one request."""
    detail = contrast(summary(direct), summary(through))
    own_status = through.response and through.response.all("proxy-status") and through.response.status
    fault = "malformed response" if direct.end == "malformed" else None
    if direct.end == "closed" and not direct.response:
        fault = "close without a response"
    if len(through.received) > max(1, len(direct.received)):
        harmless = case.method in IDEMPOTENT and len(through.received) == 2
        yield Difference("repeats the request", harmless and fault or "any request", detail)
    if direct.end != "complete" and "crash" not in dict(case.script):
        # The request also fails without the sidecar, so the sidecar cannot make it worse.
        if own_status == 502 and fault:
            yield Difference("responds with 502", fault, detail)
    elif own_status and own_status not in (502, 503, 504):
        if not is_refusal(direct):
            yield Difference("refuses", None, detail)
    elif own_status:
        yield Difference("responds with 502", None, detail)
    elif is_bad_request(direct) and is_bad_request(through):
        pass
    elif direct.end != through.end or bool(direct.response) != bool(through.response):
        yield Difference("ends the connection", None, detail)
    elif is_refusal(direct) and not is_refusal(through):
        yield Difference("makes acceptable", None, detail)
    elif len(through.received) < len(direct.received):
        yield Difference("changes the response", None, detail)
    else:
        for records in zip(direct.received, through.received):
            yield from compare_records(*records)
        if direct.response:
            yield from compare_responses(direct.response, through.response)


def differences(case, server, sidecar):
    direct, through = (Visit(case, port, server.journal).run() for port in (server.port, sidecar.port))
    for outcomes in zip(direct, through):
        yield from compare(case, *outcomes)
    served = sum(outcome.end == "complete" and not is_refusal(outcome) for outcome in direct)
    if b"Connection: close" in case.fields:
        # After `Connection: close`, the client can expect only one response (RFC 9112 section 9.6). Puma 5
        # may send more, because it overlooks `close` if the Connection header also has other options.
        served = min(served, 1)
    if len(through) < served and not is_refusal(through[-1]):
        announced = through[-1].end == "complete" and through[-1].response.closes
        unusual_body = announced and case.size and case.method in (b"GET", b"HEAD")
        yield Difference("ends the connection", "unfinished body of a GET or HEAD" if unusual_body else None,
                         contrast(served, len(through)) + " responses")


class Findings(NamedTuple):
    unlisted: list  # undocumented differences, one sentence each
    used: set  # documented differences that occurred


def is_comparable(case, server):
    if case.habit in ("talk_on", "send_on"):
        return server == "node"
    if case.habit == "finish_late":
        return server == "nginx"  # the other servers wait for the body
    if server == "nginx":
        return case.habit != "fire_and_forget"  # nginx has no application that records the request
    # Without a proxy, Puma 5 mistakes the next pipelined request for part of the body.
    return not (server == "puma" and case.habit == "pipeline" and case.size is not None)


def examine(name, cases, **route_keys):
    """Runs the cases against one server."""
    entries, findings = listed(), Findings([], set())
    with Server(name) as server, in_front_of(server, **route_keys) as sidecar:
        for case in cases:
            if not is_comparable(case, name):
                continue
            for difference in differences(case, server, sidecar):
                found = explanations(difference, case, entries)
                findings.used.update(found)
                if not found:
                    verb, subject, detail = difference
                    findings.unlisted.append(f"outrider {verb} [{subject or ''}]: {detail}; {case}")
    return findings
