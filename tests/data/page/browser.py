"""Opens the status page in Chromium, by the DevTools protocol over a pipe.

browser.py PROFILE URL            as a telephone: prints the page's text, whenever that changes
browser.py PROFILE URL DIRECTORY  the same; at SIGUSR1, writes light.png, dark.png and phone.png there, and ends

It obeys each line that is added to the file PROFILE/commands: `width PIXELS`, `scheme dark`, `filter TEXT`, `hide` and `show`.
"""

import base64
import itertools
import json
import os
import signal
import subprocess
import sys
import time

PROFILE, URL = sys.argv[1:3]
# No test takes so long.
LOOKS = 3000

FLAGS = """--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking
--disable-component-update --disable-sync --disable-extensions --disable-crash-reporter
--no-proxy-server --hide-scrollbars --remote-debugging-pipe""".split()

# A word, such as an address, is cramped if it takes more than a line for every 22 characters.
CRAMPED = """(() => {
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), range = document.createRange();
  while (walker.nextNode()) {
    for (const { 0: word, index } of walker.currentNode.data.matchAll(/[^\\s-]+/g)) {
      range.setStart(walker.currentNode, index);
      range.setEnd(walker.currentNode, index + word.length);
      if (range.getClientRects().length > Math.ceil(word.length / 22)) return `cramped ${word}`;
    }
  }
})()"""

CAPTIONS_TOUCH = """[...document.querySelectorAll('.scale')].some(scale => {
  const boxes = [...scale.children].map(caption => caption.getBoundingClientRect());
  return scale.scrollWidth > scale.clientWidth || boxes.some((box, nth) => nth && box.left < boxes[nth - 1].right + 4);
}) ? 'captions touch' : undefined"""

# The lowest contrast of a label with what lies behind it, as WCAG 2 defines it.
CONTRAST = """(() => {
  const canvas = new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true });
  const paint = colour => { canvas.fillStyle = colour; canvas.fillRect(0, 0, 1, 1); };
  const linear = value => value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4;
  const light = () => [0.2126, 0.7152, 0.0722].reduce((sum, share, nth) => sum + share * linear(canvas.getImageData(0, 0, 1, 1).data[nth] / 255), 0.05);
  const paintBehind = element => element && (paintBehind(element.parentElement), paint(getComputedStyle(element).backgroundColor));
  return Math.min(21, ...[...document.querySelectorAll('.pill')].map(pill => {
    paintBehind(pill);
    const behind = light();
    paint(getComputedStyle(pill).color);
    return Math.max(behind / light(), light() / behind);
  }));
})()"""

CURVES = "document.querySelector('.curve')?.getAttribute('d').match(/M[^M]*L/g)?.length ?? 0"

HOLDER_IS_IN_SIGHT = "document.querySelector('#instances .pill')?.getBoundingClientRect().bottom <= innerHeight"

SEEN = f"""[
  document.documentElement.scrollWidth > document.documentElement.clientWidth ? 'too wide' : {CRAMPED} ?? ({CAPTIONS_TOUCH}) ?? 'fits',
  document.querySelector('img') ? 'markup' : 'only text',
  {HOLDER_IS_IN_SIGHT} ? 'holder in sight' : 'holder out of sight',
  {CONTRAST} < 4.5 ? 'faint' : 'legible',
  `${{innerWidth}} px`,
  `${{document.visibilityState}} as ${{document.title}}`,
  `curves ${{{CURVES}}}`,
  document.body?.innerText.replace(/\\s+/g, ' '),
].join('; ')"""


def start():
    flags = FLAGS + (["--no-sandbox"] if os.geteuid() == 0 else [])
    # Chromium reads commands from descriptor 3, and answers on 4.
    command = ["sh", "-c", 'exec chromium "$@" 3<&0 4>&1 >/dev/null 2>&1', "sh"]
    command += flags + ["--user-data-dir=" + PROFILE, "about:blank"]
    environment = dict(os.environ, HOME=PROFILE, TMPDIR=PROFILE)
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)


def messages():
    rest = b""
    while data := chromium.stdout.read1():
        *whole, rest = (rest + data).split(b"\0")
        yield from map(json.loads, whole)


def call(method, **params):
    request = dict(session, id=next(numbers), method=method, params=params)
    chromium.stdin.write(json.dumps(request).encode() + b"\0")
    chromium.stdin.flush()
    answer = next(one for one in answers if one.get("id") == request["id"])
    return answer.get("result", {})


def value(expression):
    return call("Runtime.evaluate", expression=expression).get("result", {}).get("value")


def screen(width, height, scheme="light"):
    call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
    size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
    call("Emulation.setDeviceMetricsOverride", **size)


def obey(command, argument=""):
    if command == "width":
        screen(int(argument), 667)
    elif command == "scheme":
        screen(375, 667, argument)
    elif command == "filter":
        value(f"location.hash = {json.dumps(argument)}")
    else:
        window = call("Browser.getWindowForTarget", targetId=target)["windowId"]
        state = {"hide": "minimized", "show": "normal"}[command]
        call("Browser.setWindowBounds", windowId=window, bounds={"windowState": state})


def texts():
    last = None
    commands = open(os.path.join(PROFILE, "commands"), "a+")
    commands.seek(0)
    for _ in range(LOOKS):
        if signals:
            return
        for line in commands.readlines():
            obey(*line.split())
        seen = value(SEEN)
        if seen and seen != last:
            yield seen
        last = seen
        time.sleep(0.1)


def photograph(directory):
    os.makedirs(directory, exist_ok=True)
    for name, width, scheme in ("light", 1200, "light"), ("dark", 1200, "dark"), ("phone", 390, "dark"):
        screen(width, 400, scheme)
        value("draw()")
        screen(width, value("document.documentElement.scrollHeight"), scheme)
        with open(os.path.join(directory, name + ".png"), "wb") as file:
            file.write(base64.b64decode(call("Page.captureScreenshot")["data"]))


signals = []
signal.signal(signal.SIGUSR1, lambda number, _: signals.append(number))
chromium = start()
numbers, answers, session = itertools.count(1), messages(), {}
target = call("Target.createTarget", url="about:blank")["targetId"]
session = call("Target.attachToTarget", targetId=target, flatten=True)
screen(375, 667)
call("Page.navigate", url=URL)
for text in texts():
    print(text, flush=True)
if signals:
    photograph(sys.argv[3])
# It ends when its pipe does.
chromium.stdin.close()
chromium.wait()
