// Current problems and the newest events.

import { html, nothing } from "./lit-html.js";
import { clock, counted } from "./words.js";

const MOST = 50;
// Further problems are behind a line that counts them.
const FIRST = 3;
const SIGNS = { fault: "✕", repair: "✓", change: "•" };
const WORDS = { fault: "fault", repair: "repaired", change: "change" };
const KINDS = { fault: "bad", repair: "good", change: "" };

export function problems(state, select) {
  if (!state.problems.length && state.isLost) return html`<p class="empty">Problems are unknown, because the data is stale.</p>`;
  if (!state.problems.length) return html`<p class="empty"><span class="good" aria-hidden="true">✓</span> This node knows no problem.</p>`;
  const peers = new Map(state.nodes.map((node) => [node.name, node.peer]));
  const list = (some) => html`
    <ul class="news">${some.map((each) => html`
      <li class="problem"><span class="bad" aria-hidden="true">✕</span> ${part(each.part, peers, select)} ${each.text}</li>`)}
    </ul>`;
  const rest = state.problems.slice(FIRST);
  return html`
    <div role="region" aria-label="Problems">
      ${list(state.problems.slice(0, FIRST))}
      ${rest.length ? html`<details><summary>${counted(rest.length, "more problem")}</summary>${list(rest)}</details>` : nothing}
    </div>`;
}

// A part is a node, or a service of this node.
const part = (name, peers, select) =>
  peers.has(name)
    ? html`<button class="plain" @click=${() => select(peers.get(name))}><strong>${name}</strong></button>`
    : html`<strong>${name}</strong>`;

export const events = (state, travel) =>
  state.events.length
    ? html`
        <div class="scroll" tabindex="0" role="region" aria-label="Events">
          <ul class="news">${state.events.slice(-MOST).reverse().map(
            (each) => html`
              <li>
                <button class="plain" title="Show the cluster at this time" @click=${() => travel(Math.ceil(each.time_s))}><time>${clock(each.time_s)}</time></button>
                <span class=${KINDS[each.kind]} role="img" aria-label=${WORDS[each.kind]}>${SIGNS[each.kind]}</span>
                <strong>${each.part}</strong> ${each.text}
              </li>`,
          )}</ul>
        </div>`
    : html`<p class="empty">No change was seen since ${clock(state.kept_since_s)}, when the record begins.</p>`;
