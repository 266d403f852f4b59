"""Turns what a container runtime says about CNI into the chart value that repairs it. No I/O.

An agent cannot know that the runtime reads other folders, because it is then never called.
"""

from __future__ import annotations

import re
from pathlib import PurePosixPath

from weave_kubernetes.answers import Object

# The words of libcni, which all runtimes use.
_NO_PLUGIN = re.compile(r'failed to find plugin \\?"([\w.-]+)\\?" in path \[(/[\w./@+ -]*)\]')
# CRI-O names its folder. containerd only says "cni plugin not initialized".
_NO_FILE = re.compile(r"[Nn]o CNI configuration file in (/[\w./@+-]*)\. ")
NO_NETWORK = "NetworkPluginNotReady"


def missing_plugin(message: str, agent: Object) -> str:
    """Cause and remedy. Empty: the message is about something else."""
    if not (found := _NO_PLUGIN.search(message)):
        return ""
    theirs, ours = list(map(PurePosixPath, found[2].split())), _folder(agent, "cni-bin")
    if ours in theirs:
        # Only the pods that ask Multus for a second network need that one's plugin.
        if "multus" in message.lower() and not found[1].startswith(("weave", "multus")):
            return ""
        return f"its container runtime does not find the plugin {found[1]} in {ours}"
    return (
        f"its container runtime looks for CNI plugins in {theirs[0]}, but weave-net is in {ours}:"
        f" set the chart value cni.binDir={theirs[0]}"
    )


def no_network(message: str, agent: Object) -> str:
    """The same for a runtime that reports no network, although the agent is ready."""
    if advice := missing_plugin(message, agent):
        return advice
    ours, found = _folder(agent, "cni-conf"), _NO_FILE.search(message)
    if not found:
        said = message.rpartition("returns error: ")[2]
        return f"its container runtime has no network ({said}). If that stays, {conf_advice(agent)}"
    if (theirs := PurePosixPath(found[1])) == ours:
        # CRI-O skips a file whose plugins it does not find.
        return (
            f"its container runtime accepts no file in {ours}. If that stays, {bin_advice(agent)}"
        )
    return (
        f"its container runtime reads its CNI configuration in {theirs}, but weave-net writes to"
        f" {ours}: set the chart value cni.confDir={theirs}"
    )


def other_network(pod: str, address: str, agent: Object) -> str:
    """For a new pod with an address outside the pod CIDR."""
    return (
        f"{pod} got {address} from another network. Remove that network's CNI configuration."
        f" If it is in another folder than ours, {conf_advice(agent)}"
    )


def bin_advice(agent: Object) -> str:
    """For a runtime that has not named its plugin folder."""
    return (
        f"set the chart value cni.binDir (now {_folder(agent, 'cni-bin')}) to containerd's"
        " bin_dir, or to one of CRI-O's plugin_dirs"
    )


def conf_advice(agent: Object) -> str:
    """For a runtime that has not named its configuration folder."""
    return (
        f"set the chart value cni.confDir (now {_folder(agent, 'cni-conf')}) to containerd's"
        " conf_dir, or to CRI-O's network_dir"
    )


def _folder(agent: Object, volume: str) -> PurePosixPath:
    paths = {each["name"]: each.get("hostPath", {}) for each in agent["spec"].get("volumes", ())}
    return PurePosixPath(paths.get(volume, {}).get("path", "an unknown folder"))
