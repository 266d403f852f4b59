// Current problems and the newest events.

import { html, nothing } from "./lit-html.js";
import { clock, counted } from "./words.js";

const MOST = 50;
const SIGNS = { fault: "✕", repair: "✓", change: "•" };
const WORDS = { fault: "fault", repair: "repaired", change: "change" };
const KINDS = { fault: "bad", repair: "good", change: "" };

export function problems(state, select) {
  if (!state.problems.length) return html`<p class="empty"><span class="good" aria-hidden="true">✓</span> This node knows no problem.</p>`;
  const peers = new Map(state.nodes.map((node) => [node.name, node.peer]));
  const rest = state.problems.length - MOST;
  return html`
    <div class="scroll low" tabindex="0" role="region" aria-label="Problems">
      <ul class="news">${state.problems.slice(0, MOST).map((each) => html`
        <li class="problem"><span class="bad" aria-hidden="true">✕</span> ${part(each.part, peers, select)} ${each.text}</li>`)}
      </ul>
      ${rest > 0 ? html`<p class="empty">There are ${counted(rest, "more problem")}.</p>` : nothing}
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
    : html`<p class="empty">Nothing has changed since ${clock(state.kept_since_s)}, when the record begins.</p>`;
