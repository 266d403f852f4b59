// A few nodes, and the links between them.

import { html, svg } from "./lit-html.js";
import { isOld } from "./condition.js";
import { shortNames } from "./names.js";
import { nameOf } from "./words.js";

// With more nodes, the texts at the lines would cover each other.
const MOST_WITH_TEXTS = 6;
const MOST_LETTERS = 18;
const RADIUS = 22;
const SIGNS = { good: "", fair: "▲", bad: "✕", unknown: "?" };

export function circle(state, items, list, isNarrow) {
  const places = layout(items.length, isNarrow);
  const names = shortNames(state.nodes.map((node) => node.name), MOST_LETTERS);
  const disc = ({ node, kind, text, id, isSelected, choose }, index) => {
    const { x, y } = places.points[index];
    return svg`
      <g id=${id} class="node ${kind}" role="option" aria-selected=${isSelected} aria-label=${text}
        transform="translate(${x} ${y})" @click=${choose}>
        <title>${text}</title>
        <circle r=${RADIUS}></circle>
        <text class="name" y=${RADIUS + 17}>${names[index]}</text>
        <text dy="0.35em">${SIGNS[kind] || (node.pods ?? "")}</text>
      </g>`;
  };
  return html`
    <svg class="map" viewBox="${places.left} 0 ${places.width} ${places.height}" role="listbox" tabindex="0"
      aria-label="Nodes. The arrow keys select one." aria-activedescendant=${list.chosen} @keydown=${(event) => list.press(event, 1)}>
      ${lines(state, places.points, list.position, isNarrow)}
      ${items.map(disc)}
    </svg>`;
}

function lines(state, points, selected, isNarrow) {
  const places = new Map(state.nodes.map((node, index) => [node.peer, points[index]]));
  const own = places.get(state.nodes.find((node) => node.is_self)?.peer);
  const hasTexts = !isNarrow && !isOld(state, "router") && state.nodes.length <= MOST_WITH_TEXTS;
  // The router also plans a path to an unreachable node.
  const texts = hasTexts ? state.paths.filter((path) => path.state !== "pending") : [];
  return [
    isOld(state, "gossip") ? [] : state.links.map((link) => line(points[link[0]], points[link[1]], link.includes(selected) ? "link near" : "link")),
    limits(state).map((limit) => disturbed(state, limit, places)),
    texts.map((path) => own && places.has(path.peer) && pathText(state, path, own, places.get(path.peer))),
  ];
}

const line = (from, to, kind) => svg`<line class=${kind} x1=${from.x} y1=${from.y} x2=${to.x} y2=${to.y}></line>`;

// Each disturbed path once. Both ends publish it, but the router of this node knows its own paths earlier.
function limits(state) {
  const self = state.nodes.find((node) => node.is_self)?.peer;
  const reachable = new Set(state.nodes.filter((node) => node.is_reachable).map((node) => node.peer));
  const own = state.paths
    .filter((path) => path.fault && reachable.has(path.peer))
    .map((path) => ({ source: self, destination: path.peer, mtu: path.via || path.state === "failed" ? 0 : path.mtu }));
  const ends = ({ source, destination }) => [source, destination].sort().join(" ");
  return [...new Map([...own, ...state.limits].map((limit) => [ends(limit), limit])).values()];
}

function disturbed(state, limit, places) {
  const [from, to] = [places.get(limit.source), places.get(limit.destination)];
  const extent = limit.mtu ? `only packets up to ${limit.mtu} bytes` : "no direct path";
  const text = `${nameOf(state, limit.source)} to ${nameOf(state, limit.destination)}: ${extent}`;
  return svg`<g><title>${text}</title>${line(from, to, "disturbed")}</g>`;
}

function pathText(state, path, from, to) {
  const hasFailed = path.state === "failed";
  const details = hasFailed ? [] : [
    path.is_nat_relay ? "due to NAT" : "",
    path.is_encrypted ? "encrypted" : "",
    path.round_trip_ms ? `${path.round_trip_ms} ms` : "",
    path.mtu ? `MTU ${path.mtu}` : "",
    path.loss_percent ? `${path.loss_percent} % lost` : "",
  ];
  const way = hasFailed ? "no path" : path.via ? `relay ${nameOf(state, path.via)}` : path.kind;
  // Short lines, because the text of the next path is near.
  return svg`
    <g class="path" transform="translate(${(from.x + to.x) / 2} ${(from.y + to.y) / 2})">
      ${[way, ...details].filter(Boolean).map((text, row) => svg`<text dy="${1.2 * row - 0.9}em">${text}</text>`)}
    </g>`;
}

function layout(count, isNarrow) {
  const radius = isNarrow ? 110 : count > 8 ? 220 : 150;
  const angles = Array.from({ length: count }, (_, index) => (index / count) * 2 * Math.PI - Math.PI / 2);
  // Wider than high, because screens are.
  const broad = isNarrow ? 1.2 : 1.35;
  const points = angles.map((angle) => ({ x: broad * radius * Math.cos(angle), y: radius * Math.sin(angle) }));
  // Space for long names at both sides.
  const side = Math.max(...points.map(({ x }) => Math.abs(x)), isNarrow ? 0 : 150) + 70;
  const top = Math.min(0, ...points.map(({ y }) => y)) - RADIUS - 6;
  const bottom = Math.max(0, ...points.map(({ y }) => y)) + RADIUS + 24;
  return { left: -side, width: 2 * side, height: bottom - top, points: points.map(({ x, y }) => ({ x, y: y - top })) };
}
