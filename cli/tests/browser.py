"""Controls a headless Chromium through a pipe, by its DevTools protocol."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import itertools
import json
import os
import tempfile
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

_PROGRAM = "chromium"
_PICTURES = Path(__file__).parents[2] / "build" / "screenshots"
_OPTIONS = (
    "--headless=new",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--hide-scrollbars",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-extensions",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)
# Chromium refuses to start as root with its sandbox. The page is our own.
_ROOT_OPTIONS = ("--no-sandbox",) if os.geteuid() == 0 else ()
# A screenshot comes as one message.
_MAX_MESSAGE_BYTES = 64 << 20
_PATIENCE_S = 60.0


class Browser:
    """One page. `errors` has what the console shows, and `requests` all addresses it asked for."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._numbers = itertools.count(1)
        self._answers: dict[int, asyncio.Future[Any]] = {}
        self._session = ""
        self._tab = ""
        self.errors: list[str] = []
        self.requests: list[str] = []

    async def open(self, address: str) -> None:
        """Loads a page in a new tab."""
        target = await self.call("Target.createTarget", url="about:blank")
        self._tab = target["targetId"]
        attached = await self.call("Target.attachToTarget", targetId=self._tab, flatten=True)
        self._session = attached["sessionId"]
        for part in ("Runtime", "Log", "Network", "Page"):
            await self.call(f"{part}.enable")
        await self.call("Page.navigate", url=address)

    async def close(self) -> None:
        """Closes the tab, and forgets what it did."""
        self._session = ""
        await self.call("Target.closeTarget", targetId=self._tab)
        self.errors.clear()
        self.requests.clear()

    async def resize(self, width: int, height: int) -> None:
        """Sets the size of the screen."""
        await self.call(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=False,
        )

    async def prefer(self, scheme: str) -> None:
        """Sets the colour scheme, `light` or `dark`."""
        feature = {"name": "prefers-color-scheme", "value": scheme}
        await self.call("Emulation.setEmulatedMedia", features=[feature])

    async def evaluate(self, expression: str) -> Any:
        """The value of an expression in the page. Waits for a promise."""
        answer = await self.call(
            "Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True
        )
        if "exceptionDetails" in answer:
            raise ValueError(f"{expression}: {_text(answer['exceptionDetails'])}")
        return answer["result"].get("value")

    async def until(self, condition: str) -> None:
        """Waits until an expression is true. The page itself watches its changes."""
        await self.evaluate(
            f"""new Promise((done) => {{
                const check = () => ({condition}) && (watch.disconnect(), done());
                const watch = new MutationObserver(check);
                const everything = {{attributes: true, characterData: true, childList: true}};
                watch.observe(document, {{...everything, subtree: true}});
                check();
            }})"""
        )

    async def press(self, key: str) -> None:
        """Presses a key, such as `ArrowRight`."""
        # Only a key with a text sends a form or presses a button.
        text = {"text": "\r"} if key == "Enter" else {}
        for kind, typed in (("keyDown", text), ("keyUp", {})):
            await self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, **typed)

    async def mouse(self, kind: str, x: float, y: float, **more: Any) -> None:
        """Sends an event such as `mouseMoved` or `mouseWheel`."""
        await self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, **more)

    async def middle(self, selector: str) -> tuple[float, float]:
        """Where an element is in the window."""
        found = f"document.querySelector({selector!r}).getBoundingClientRect().toJSON()"
        place = await self.evaluate(found)
        return place["x"] + place["width"] / 2, place["y"] + place["height"] / 2

    async def drag(self, selector: str, right: float, down: float) -> None:
        """Presses the mouse button on an element, moves, and releases it."""
        x, y = await self.middle(selector)
        await self.mouse("mousePressed", x, y, button="left", buttons=1, clickCount=1)
        for part in (0.5, 1):
            await self.mouse("mouseMoved", x + right * part, y + down * part, button="left")
        await self.mouse("mouseReleased", x + right, y + down, button="left", clickCount=1)

    async def click(self, selector: str) -> None:
        """With the mouse, so it misses an element that is covered or beyond the window."""
        await self.drag(selector, 0, 0)

    async def picture(self, name: str, *, is_whole: bool = True) -> None:
        """Writes a picture to build/screenshots, also of what is below the screen."""
        # Otherwise the header is where the page was scrolled to.
        await self.evaluate("scrollTo(0, 0)")
        answer = await self.call("Page.captureScreenshot", captureBeyondViewport=is_whole)
        _PICTURES.mkdir(parents=True, exist_ok=True)
        (_PICTURES / f"{name}.png").write_bytes(base64.b64decode(answer["data"]))

    async def call(self, method: str, **parameters: Any) -> Any:
        """Calls a method of the protocol."""
        number = next(self._numbers)
        message = {"id": number, "method": method, "params": parameters}
        if self._session:
            message["sessionId"] = self._session
        self._answers[number] = asyncio.get_running_loop().create_future()
        self._writer.write(json.dumps(message).encode() + b"\0")
        async with asyncio.timeout(_PATIENCE_S):
            return await self._answers[number]

    async def read(self) -> None:
        """Reads answers and events until the browser ends."""
        while True:
            try:
                message = json.loads((await self._reader.readuntil(b"\0"))[:-1])
            except asyncio.IncompleteReadError:
                return
            answer = self._answers.pop(message.get("id"), None)
            if answer and not answer.done():
                if "error" in message:
                    answer.set_exception(ValueError(message["error"]["message"]))
                else:
                    answer.set_result(message["result"])
            # A closed tab may still have sent something.
            if message.get("sessionId", "") == self._session:
                self._note(message.get("method"), message.get("params", {}))

    def _note(self, event: str | None, values: dict[str, Any]) -> None:
        match event:
            case "Runtime.exceptionThrown":
                self.errors.append(_text(values["exceptionDetails"]))
            case "Runtime.consoleAPICalled" if values["type"] in ("error", "warning"):
                self.errors.append(str([each.get("value") for each in values["args"]]))
            case "Log.entryAdded" if values["entry"]["level"] in ("error", "warning"):
                entry = values["entry"]
                self.errors.append(f"{entry['text']} {entry.get('url', '')}")
            case "Network.requestWillBeSent":
                self.requests.append(values["request"]["url"])
            case _:
                pass


@contextlib.asynccontextmanager
async def started(enter: Sequence[str] = ()) -> AsyncIterator[Browser]:
    """A new Chromium with an empty profile. The words `enter` take it to another network."""
    loop = asyncio.get_running_loop()
    commands, to_browser = os.pipe()
    from_browser, answers = os.pipe()
    with tempfile.TemporaryDirectory(prefix="weave-browser-") as profile:
        # Chromium expects the pipes at the numbers 3 and 4.
        process = await asyncio.create_subprocess_exec(
            "bash",
            "-c",
            f'exec "$@" 3<&{commands} 4>&{answers}',
            "bash",
            *enter,
            _PROGRAM,
            *_OPTIONS,
            *_ROOT_OPTIONS,
            f"--user-data-dir={profile}",
            pass_fds=(commands, answers),
            stderr=asyncio.subprocess.DEVNULL,
            start_new_session=True,
        )
        os.close(commands)
        os.close(answers)
        reader = asyncio.StreamReader(limit=_MAX_MESSAGE_BYTES)
        incoming, _ = await loop.connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), os.fdopen(from_browser, "rb")
        )
        outgoing, protocol = await loop.connect_write_pipe(
            lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader()),
            os.fdopen(to_browser, "wb"),
        )
        browser = Browser(reader, asyncio.StreamWriter(outgoing, protocol, None, loop))
        reading = asyncio.create_task(browser.read())
        try:
            yield browser
        finally:
            # The other side of a closed pipe ends by itself.
            outgoing.close()
            async with asyncio.timeout(_PATIENCE_S):
                await process.wait()
            await reading
            incoming.close()


def _text(details: dict[str, Any]) -> str:
    return str(details.get("exception", {}).get("description") or details["text"])
