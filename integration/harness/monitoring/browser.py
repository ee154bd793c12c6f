"""Debian's headless Chromium, driven by chromedriver over W3C WebDriver. It needs no Python package."""
import base64
import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
import urllib.error
import urllib.request

from harness import free_port
from harness.clock import DEADLINE
from harness.sidecar import wait_until

MISSING = [program for program in ("chromium", "chromedriver") if not shutil.which(program)]
ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
KEYS = {"Tab": "\ue004", "Enter": "\ue007", "Left": "\ue012", "Space": "\ue00d"}


class Browser:
    """Drives one window. `scripts` enables JavaScript. With `awaits_pages`, calls wait until the page has
    loaded."""

    def __init__(self, width=1200, height=900, scripts=True, dark=False, awaits_pages=True):
        self.port = free_port()
        self.home = tempfile.TemporaryDirectory(prefix="outrider-browser-", ignore_cleanup_errors=True)
        self.driver = subprocess.Popen(
            ["chromedriver", f"--port={self.port}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            process_group=0, env={"HOME": self.home.name, "PATH": "/usr/bin:/bin", "TMPDIR": self.home.name})
        self.session = ""
        try:
            wait_until(self._listens, 20, "chromedriver")
            arguments = ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
                         "--disable-background-networking", "--disable-component-update", "--no-first-run",
                         # No name resolves, except one that simulates an attacker's site after DNS rebinding.
                         "--host-resolver-rules=MAP rebound.test 127.0.0.1, MAP * ~NOTFOUND, "
                         "EXCLUDE 127.0.0.1, EXCLUDE localhost", "--no-proxy-server",
                         f"--user-data-dir={self.home.name}/profile", f"--window-size={width},{height}"]
            options = {"args": arguments,
                       "prefs": {} if scripts else {"profile.managed_default_content_settings.javascript": 2}}
            started = self._call("POST", "/session", {"capabilities": {"alwaysMatch": {
                "pageLoadStrategy": "normal" if awaits_pages else "none",
                "goog:chromeOptions": options, "goog:loggingPrefs": {"browser": "ALL"}}}})
            self.session = f"/session/{started['sessionId']}"
            # Chromium enforces a minimum window width, so emulate a phone to get a narrower page.
            self.command("Emulation.setDeviceMetricsOverride", width=width, height=height,
                         deviceScaleFactor=1, mobile=width < 500)
            self.command("Emulation.setEmulatedMedia",
                         features=[{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}])
        except BaseException:
            self.close()
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        if self.session:
            with contextlib.suppress(OSError, AssertionError):
                self._call("DELETE", self.session)
        # Kill the driver's whole process group, which includes the browser. If there was no WebDriver session
        # to delete above, the browser is still running, and would outlive the driver.
        os.killpg(self.driver.pid, signal.SIGKILL)
        self.driver.wait(DEADLINE)
        self.home.cleanup()

    def _call(self, method, path, body=None):
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}{path}", method=method,
                                         data=None if method != "POST" else json.dumps(body or {}).encode(),
                                         headers={"Content-Type": "application/json"})
        try:
            with urllib.request.urlopen(request, timeout=120) as response:
                return json.load(response)["value"]
        except urllib.error.HTTPError as error:
            raise AssertionError(json.load(error)["value"]["message"]) from None

    def _listens(self):
        try:
            return self._call("GET", "/status")["ready"]
        except OSError:
            return False

    def command(self, name, **parameters):
        """Runs a command of the DevTools protocol."""
        return self._call("POST", f"{self.session}/goog/cdp/execute", {"cmd": name, "params": parameters})

    def open(self, url):
        """Opens the URL and discards the previous page's console errors."""
        self._call("POST", f"{self.session}/url", {"url": "about:blank"})
        self.console_errors()
        self._call("POST", f"{self.session}/url", {"url": url})

    def run(self, script, *arguments):
        return self._call("POST", f"{self.session}/execute/sync", {"script": script, "args": list(arguments)})

    def _element(self, selector):
        found = self._call("POST", f"{self.session}/element", {"using": "css selector", "value": selector})
        return f"{self.session}/element/{found[ELEMENT]}"

    def text(self, selector="body"):
        return self._call("GET", f"{self._element(selector)}/text")

    def shows(self, selector, text):
        """Waits until the element exists, and contains the text."""
        script = "return document.querySelector(arguments[0])?.innerText || ''"
        wait_until(lambda: text in self.run(script, selector), DEADLINE, f"{text!r} in {selector}", 0.05)

    def click_on(self, selector):
        self._call("POST", f"{self._element(selector)}/click")

    def fill(self, selector, text):
        """Replaces the content of a field by typing."""
        field = self._element(selector)
        self._call("POST", f"{field}/clear")
        self._call("POST", f"{field}/value", {"text": text})

    def press(self, *keys):
        actions = [{"type": kind, "value": KEYS[key]} for key in keys for kind in ("keyDown", "keyUp")]
        self._call("POST", f"{self.session}/actions",
                   {"actions": [{"type": "key", "id": "keys", "actions": actions}]})

    def click(self, x, y, count=1):
        """Clicks at this point. With `count=2`, the click is the second one of a double click."""
        for kind in ("mousePressed", "mouseReleased"):
            self.command("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=count)

    def console_errors(self):
        """Returns the console's messages: script errors and Content-Security-Policy violations."""
        return [entry["message"]
                for entry in self._call("POST", f"{self.session}/se/log", {"type": "browser"})]

    def picture(self, path):
        """Saves a screenshot of the whole page."""
        shot = self.command("Page.captureScreenshot", captureBeyondViewport=True)
        with open(path, "wb") as file:
            file.write(base64.b64decode(shot["data"]))
