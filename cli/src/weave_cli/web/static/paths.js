// The paths from this node to all others. Disturbed ones come first.

import { html, nothing } from "./lit-html.js";
import { isOld } from "./condition.js";
import { counted, nameOf } from "./words.js";

const MOST = 30;

export function paths(state, selected, select) {
  if (isOld(state, "router")) return html`<p class="empty">The paths are unknown, because the data is stale.</p>`;
  // The router also plans a path to an unreachable node.
  const known = state.paths.filter((path) => path.state !== "pending");
  if (!known.length) return html`<p class="empty">This node has no path to another node yet.</p>`;
  const sorted = known.toSorted((one, other) => isDisturbed(other) - isDisturbed(one) || (known.length > MOST && other.loss_percent - one.loss_percent));
  const rows = sorted.filter((path, at) => at < MOST || isDisturbed(path) || path.peer === selected);
  return html`
    <div class="scroll" tabindex="0" role="region" aria-label="Paths of pod packets">
      <table class="close">
        <thead><tr><th>To</th><th>Path</th><th class="number">ms</th><th class="number">MTU</th><th class="number">Lost</th></tr></thead>
        <tbody>${rows.map((path) => row(state, path, path.peer === selected, select))}</tbody>
      </table>
    </div>
    ${rows.length < known.length ? html`<p class="legend">${counted(known.length - rows.length, "more path")} without a known fault. Select a node to see its path.</p>` : nothing}
    <p class="legend">ms: round-trip time. Lost: of the latest test packets.</p>`;
}

const isDisturbed = (path) => Boolean(path.fault || (path.via && !path.is_nat_relay) || path.state === "failed");

function row(state, path, isSelected, select) {
  const hasFailed = path.state === "failed";
  const way = path.via ? `relay ${nameOf(state, path.via)}` : path.kind;
  return html`
    <tr class=${isSelected ? "chosen" : ""}>
      <td><button class="plain" @click=${() => select(path.peer)}>${nameOf(state, path.peer)}</button></td>
      <td>${hasFailed ? html`<span class="bad">✕ none</span>` : html`
        ${path.is_nat_relay ? `${way}, due to NAT` : path.via ? html`<span class="fair">▲ ${way}</span>` : way}${path.is_encrypted ? ", encrypted" : nothing}`}</td>
      <td class="number">${path.round_trip_ms || "–"}</td>
      <td class="number">${path.mtu || "–"}</td>
      <td class="number">${path.loss_percent ? html`<span class="fair">${path.loss_percent} %</span>` : hasFailed ? "–" : "0 %"}</td>
    </tr>`;
}
