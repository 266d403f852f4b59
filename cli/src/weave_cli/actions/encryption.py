"""`weave encryption`: shows which nodes encrypt packets of pods, and changes it for all nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weave.router.v1 import documents_pb2, router_pb2
from weave_cli.console import text
from weave_cli.sources.answers import Answers, nicknames_of
from weave_client import ANSWER_TIMEOUT_S, Node, errors_of

_MODES = {
    documents_pb2.ENCRYPTION_UNSPECIFIED: "unknown",
    documents_pb2.ENCRYPTION_OFF: "off",
    documents_pb2.ENCRYPTION_PERMISSIVE: "permissive",
    documents_pb2.ENCRYPTION_ON: "on",
}
_ACCEPTS_CLEAR = (documents_pb2.ENCRYPTION_OFF, documents_pb2.ENCRYPTION_PERMISSIVE)
CHOICES = ("off", "permissive", "on")


def choose(node: Node, mode: str) -> str:
    """Chooses the mode of all nodes. They change one by one."""
    number = next(number for number, name in _MODES.items() if name == mode)
    request = router_pb2.SetEncryptionRequest(mode=number)
    with errors_of("router"):
        node.router.SetEncryption(request, timeout=ANSWER_TIMEOUT_S)
    return (
        f"`{mode}` is chosen for all nodes. `weave encryption status` shows whether a node follows."
    )


def rotate_keys(node: Node) -> str:
    """Changes the keys of all nodes."""
    with errors_of("router"):
        node.router.RotateKeys(router_pb2.RotateKeysRequest(), timeout=ANSWER_TIMEOUT_S)
    return "All nodes change their keys. `weave encryption status` shows when they have finished."


def encryption(answers: Answers) -> str:
    """The mode of each node, and whether the cluster can change to `on`."""
    router = answers.router
    if router is None:
        return answers.problems["router"]
    if not router.paths:
        alone = f"There are no other nodes. The mode is `{_MODES.get(router.encryption, '?')}`."
        return alone if router.ready else f"Not ready: {router.reason}"
    nicknames = nicknames_of(answers)
    trusts = any(path.trusted for path in router.paths)
    stuck = [path for path in router.paths if path.not_encrypted_reason]
    own = _sent(sends_clear=router.sends_clear, trusts=trusts, is_stuck=stuck == list(router.paths))
    lines = [_line("this node", router.encryption, own)]
    for path in router.paths:
        is_stuck = bool(path.not_encrypted_reason)
        sent = _sent(sends_clear=path.peer_sends_clear, trusts=path.peer_trusts, is_stuck=is_stuck)
        lines.append(_line(_name(path, nicknames), path.peer_encryption, sent))
    lines += [
        f"No encrypted packets pass to {_name(path, nicknames)}: {path.not_encrypted_reason}"
        for path in stuck
    ]
    lines += [
        f"{_name(path, nicknames)} is unreachable, so its line may be outdated."
        for path in _unreachable(router, answers)
    ]
    lines += _trust(router, nicknames)
    obstacles = [problem.text for problem in router.problems if problem.kind == "not-encrypted"]
    if obstacles and router.encryption == documents_pb2.ENCRYPTION_OFF:
        lines += [f"This node stays `off`: {each}" for each in obstacles]
    elif router.chosen_encryption != router.encryption:
        chosen = _MODES.get(router.chosen_encryption, "?")
        lines.append(f"This node changes to `{chosen}` as soon as that loses no packet.")
        if router.encryption == documents_pb2.ENCRYPTION_PERMISSIVE:
            lines += _awaited(router, answers)
    changing = router.changes_keys + sum(path.peer_changes_keys for path in router.paths)
    if changing:
        lines.append(f"{changing} of {len(router.paths) + 1} nodes are changing their keys.")
        lines += [f"This node has a problem: {each}" for each in obstacles if router.changes_keys]
    clear = router.sends_clear + sum(path.peer_sends_clear for path in router.paths)
    if clear:
        lines.append(
            f"{clear} of {len(router.paths) + 1} nodes send unencrypted packets to other nodes."
        )
    elif stuck:
        lines.append(f"{len(stuck)} of {len(router.paths)} peers get no encrypted packets.")
    elif trusts or any(path.peer_trusts for path in router.paths):
        lines.append("All nodes encrypt their packets to other nodes, except to trusted ones.")
    else:
        lines.append("All nodes encrypt their packets to other nodes.")
    return "\n".join(lines)


def _unreachable(
    router: router_pb2.GetStatusResponse, answers: Answers
) -> list[router_pb2.GetStatusResponse.Path]:
    peers = answers.gossip.peers if answers.gossip is not None else ()
    names = {peer.name for peer in peers if not peer.reachable}
    return [path for path in router.paths if path.peer in names]


def _awaited(router: router_pb2.GetStatusResponse, answers: Answers) -> Iterator[str]:
    """The unreachable peers whose last document keeps this node from the chosen mode."""
    nicknames = nicknames_of(answers)
    for path in _unreachable(router, answers):
        if router.chosen_encryption == documents_pb2.ENCRYPTION_OFF:
            is_awaited = path.peer_encryption not in _ACCEPTS_CLEAR
        else:
            is_awaited = path.peer_sends_clear
        if is_awaited:
            name = _name(path, nicknames)
            yield f"It waits for {name}, which is unreachable. Start it, or use `weave rmpeer`."


def _trust(router: router_pb2.GetStatusResponse, nicknames: Mapping[str, str]) -> Iterator[str]:
    """Which peers this node trusts, and why it does not trust the others."""
    if router.trusted_subnets:
        yield f"Trusted subnets of this node: {' '.join(router.trusted_subnets)}"
    for path in router.paths:
        name = _name(path, nicknames)
        if path.trusted:
            yield f"  {name} is trusted: packets to it are NOT encrypted"
        elif path.not_trusted_reason:
            yield f"  {name} is not trusted: {path.not_trusted_reason}"


def _name(path: router_pb2.GetStatusResponse.Path, nicknames: Mapping[str, str]) -> str:
    return text.peer(path.peer, nicknames.get(path.peer, ""))


def _sent(*, sends_clear: bool, trusts: bool, is_stuck: bool) -> str:
    """`is_stuck`: no encrypted packet shows that the node can encrypt."""
    if sends_clear:
        return "sends unencrypted packets"
    verb = "sends no unencrypted packets" if is_stuck else "encrypts"
    return f"{verb}, except to trusted nodes" if trusts else verb


def _line(name: str, mode: documents_pb2.Encryption.ValueType, sent: str) -> str:
    return f"{name:<37} {_MODES.get(mode, '?'):<10} {sent}"
