// The address ring: the owner of each part of the range, and how full the part is.

import { html, nothing, svg } from "./lit-html.js";
import { addresses, count, counted, nameOf, percent } from "./words.js";

// More colours cannot be told apart.
const COLOURS = 6;
const OUTER = 100;
const INNER = 66;
const FILLED = 61;
const EDGE = 56;
// This part of the ring is a hundredth of a pixel.
const INVISIBLE = 3e-5;

export function ring(state, selected, select) {
  if (!state.rings.length) return html`<p class="empty">The address range is not known yet. ipam reports it.</p>`;
  const pods = new Map(state.nodes.map((node) => [node.peer, node.pods]));
  return state.rings.map((each) => {
    const owners = ownersOf(each, pods);
    const own = owners.get(selected);
    const colour = (owner) => (owners.size > COLOURS ? `shade-${owners.get(owner).order % 2}` : `colour-${owners.get(owner).order}`);
    // A large cluster has a thousand arcs, so those of one look are one element.
    const looks = Map.groupBy(each.arcs, ({ owner }) => `${colour(owner)} ${owner === selected ? "selected" : ""}`);
    const used = each.arcs.map(({ owner, start, size }) => ({ start, size: size * owners.get(owner).full })).filter(({ size }) => size > INVISIBLE);
    const name = (event) => {
      const { owner, size } = arcAt(each, event);
      event.currentTarget.querySelector("title").textContent = `${nameOf(state, owner)}: ${percent(size)}`;
    };
    return html`
      <div class="ring">
        <svg viewBox="-104 -104 208 208" role="img" aria-label="Owners of ${each.universe}">
          <circle class="track" r=${(FILLED + EDGE) / 2} stroke-width=${FILLED - EDGE}></circle>
          <g @click=${(event) => select(arcAt(each, event).owner)} @mousemove=${name}>
            <title></title>
            ${[...looks].map(([look, arcs]) => svg`<path class=${look} d=${arcs.map((arc) => outline(arc, OUTER, INNER)).join(" ")}></path>`)}
          </g>
          <path class="filled" d=${used.map((arc) => outline(arc, FILLED, EDGE)).join(" ")}></path>
          <text class="share" y="-4">${percent(own?.share ?? 0)}</text>
          <text class="name" y="18">${nameOf(state, selected)}</text>
        </svg>
        <div>
          <p><strong>${each.universe}</strong> has ${addresses(each.addresses)} addresses.</p>
          ${owners.size > COLOURS ? [html`<p>${counted(owners.size, "node")} own a part.</p>`, use(state, selected, own)] : legend(state, owners, colour)}
        </div>
      </div>`;
  });
}

function arcAt({ arcs }, { clientX, clientY, currentTarget }) {
  const { x, y } = new DOMPoint(clientX, clientY).matrixTransform(currentTarget.getScreenCTM().inverse());
  const part = (Math.atan2(x, -y) / (2 * Math.PI) + 1) % 1;
  return arcs.findLast(({ start }) => start <= part) ?? arcs[0];
}

const use = (state, selected, own) =>
  own
    ? html`<p>${nameOf(state, selected)} owns ${addresses(own.addresses)}${own.pods === null ? nothing : html`, and ${counted(own.pods, "pod")} use ${percent(own.full)} of them`}.</p>`
    : html`<p>Select a node to see its blocks.</p>`;

const legend = (state, owners, colour) => html`
  <table class="close">
    <thead><tr><th>Owner</th><th class="number">Share</th><th class="number">Pods</th><th class="number">Full</th></tr></thead>
    <tbody>
      ${[...owners].map(([owner, { share, pods, full }]) => html`
        <tr>
          <td><span class="swatch ${colour(owner)}"></span>${nameOf(state, owner)}</td>
          <td class="number">${percent(share)}</td>
          <td class="number">${pods === null ? "?" : count(pods)}</td>
          <td class="number">${pods === null ? "?" : percent(full)}</td>
        </tr>`)}
    </tbody>
  </table>`;

function ownersOf(each, pods) {
  const shares = new Map();
  for (const arc of each.arcs) shares.set(arc.owner, (shares.get(arc.owner) ?? 0) + arc.size);
  return new Map([...shares].map(([owner, share], order) => {
    const own = Math.max(1, Math.round(share * each.addresses));
    const used = pods.get(owner) ?? null;
    return [owner, { order, share, addresses: own, pods: used, full: Math.min(1, (used ?? 0) / own) }];
  }));
}

function outline({ start, size }, outer, inner) {
  // A whole circle would begin and end in one point, and SVG draws nothing.
  const end = start + Math.min(size, 0.99999);
  const large = end - start > 0.5 ? 1 : 0;
  const [a, b, c, d] = [point(start, outer), point(end, outer), point(end, inner), point(start, inner)];
  return `M${a} A${outer} ${outer} 0 ${large} 1 ${b} L${c} A${inner} ${inner} 0 ${large} 0 ${d} Z`;
}

const rounded = (number) => Math.round(number * 1000) / 1000;
const point = (part, radius) => `${rounded(Math.sin(part * 2 * Math.PI) * radius)} ${rounded(-Math.cos(part * 2 * Math.PI) * radius)}`;
