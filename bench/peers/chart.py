"""Draws ratios as SVG: a panel for each measure, and a group of bars for each peer."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from html import escape

from bench.peers.results import MEASURES, Ratio

_WIDTH, _TOP, _LEFT, _PANEL = 760, 92, 172, 146
# The rest of a panel is for the figure of its longest bar.
_LONGEST = 102
_BAR, _GAP = 17, 14
_COLOURS = "#bccff7", "#4f7bd9"
_FONT = 'font-family="sans-serif" font-size="13" fill="#222"'
_TITLE = "The rate of weave-net between two nodes, as a multiple of each peer's"
_NOTE = (
    "The dashed line is the peer's rate, so a longer bar is faster. Whiskers give the quartiles."
)


def svg(ratios: Sequence[Ratio]) -> str:
    """Like the other pictures, it has a white background, which also serves on a dark page."""
    ours = list(dict.fromkeys(each.ours for each in ratios))
    peers = list(dict.fromkeys(each.peer for each in ratios))
    group = len(ours) * _BAR + _GAP
    bottom = _TOP + len(peers) * group - _GAP
    scale = _LONGEST / max(1, *(each.high for each in ratios))
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {_WIDTH} {bottom + 40}" {_FONT}>',
        f"<title>{_TITLE}</title>",
        f'<rect width="{_WIDTH}" height="{bottom + 40}" fill="#fff"/>',
        _text(12, 24, _TITLE, 'font-size="15" font-weight="bold"'),
        _text(12, bottom + 28, _NOTE, 'font-size="12" fill="#444"'),
    ]
    for number, name in enumerate(ours):
        x = _LEFT + number * _PANEL
        parts.append(f'<rect x="{x}" y="39" width="13" height="13" fill="{_COLOURS[number]}"/>')
        parts.append(_text(x + 19, 50, name))
    for number, name in enumerate(peers):
        y = _TOP + number * group + (group - _GAP) / 2 + 4
        parts.append(_text(_LEFT - 8, y, name, 'text-anchor="end" font-size="12"'))
    for number, name in enumerate(MEASURES):
        x = _LEFT + number * _PANEL
        parts.append(_text(x, _TOP - 12, name, 'font-weight="bold"'))
        for each in (each for each in ratios if each.measure == name):
            row = ours.index(each.ours)
            y = _TOP + peers.index(each.peer) * group + row * _BAR
            parts += _bar(each, x, y, scale, _COLOURS[row])
        line = f"M{x + scale:.1f} {_TOP - 5}V{bottom + 5}"
        parts.append(f'<path d="{line}" stroke="#d9480f" stroke-dasharray="4 3"/>')
    return "\n  ".join(parts) + "\n</svg>\n"


def _bar(ratio: Ratio, x: float, y: float, scale: float, colour: str) -> Iterator[str]:
    width, low, high = (scale * each for each in (ratio.median, ratio.low, ratio.high))
    yield f'<rect x="{x}" y="{y}" width="{width:.1f}" height="{_BAR - 2}" fill="{colour}"/>'
    yield f'<path d="M{x + low:.1f} {y + _BAR / 2 - 1}H{x + high:.1f}" stroke="#111"/>'
    yield _text(x + max(high, scale) + 4, y + 12, f"{ratio.median:.2f}", 'font-size="12"')


def _text(x: float, y: float, text: str, style: str = "") -> str:
    attributes = f'x="{x:.0f}" y="{y:.0f}" {style}'.strip()
    return f"<text {attributes}>{escape(text.replace('`', ''), quote=False)}</text>"
