"""Reports when packets of pods take another way to a node, lose their encryption, or no longer
arrive there.

Change `alert` to send the text to a system of your own.
"""

import asyncio

import weave_client

INTERVAL_S = 2


def alert(text: str) -> None:
    print(text, flush=True)


def in_words(path: weave_client.Path) -> str:
    encrypted = "encrypted" if path.is_encrypted else ""
    return ", ".join(filter(None, (path.transport, path.state, encrypted, path.fault)))


async def paths(node: weave_client.AsyncNode) -> dict[str, str]:
    """The path to each node in words: `{"n2": "wireguard, established, encrypted"}`."""
    names = {peer.name: peer.nickname for peer in await node.peers()}
    return {names.get(path.peer, path.peer): in_words(path) for path in await node.paths()}


async def main() -> None:
    known: dict[str, str] = {}
    async with weave_client.AsyncNode() as node:
        while True:
            try:
                present = {"this node": "answers", **await paths(node)}
            except weave_client.ServiceError as error:
                present = {**known, "this node": str(error)}
            for name in sorted(known.keys() | present.keys()):
                before, now = known.get(name, "unknown"), present.get(name, "removed")
                if before != now:
                    alert(f"{name}: {before} -> {now}")
            known = present
            await asyncio.sleep(INTERVAL_S)


if __name__ == "__main__":
    asyncio.run(main())
