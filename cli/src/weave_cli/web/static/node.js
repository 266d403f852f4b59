// The selected node and its pods.

import { html, nothing } from "./lit-html.js";
import { conditions, isOld } from "./condition.js";
import { counted, nameOf } from "./words.js";

// `pods` is null for an earlier time.
export function node(state, selected, pods) {
  const found = state.nodes.find((each) => each.peer === selected);
  if (!found) return html`<p class="empty">Select a node.</p>`;
  const path = state.paths.find((each) => each.peer === selected && each.state !== "pending");
  return html`
    <dl>
      <dt>State</dt><dd>${conditions(state).get(selected).word}</dd>
      <dt>Peer</dt><dd><code>${found.peer}</code></dd>
      ${found.address ? html`<dt>Address</dt><dd><code>${found.address}</code></dd>` : nothing}
      ${path && !isOld(state, "router") ? way(state, path) : nothing}
    </dl>
    ${found.pods === null ? html`<p class="empty">Its pods are not known. They come from npc, which runs on Kubernetes with network policies enabled.</p>` : podList(found, pods)}`;
}

const way = (state, path) => html`
  <dt>Path for pods</dt><dd>${path.state === "failed" ? "no packets pass" : kindOf(state, path)}</dd>
  ${path.mtu && path.state !== "failed" ? html`<dt>MTU</dt><dd>${path.mtu} bytes</dd>` : nothing}
  ${path.round_trip_ms ? html`<dt>Round trip</dt><dd>${path.round_trip_ms} ms</dd>` : nothing}
  ${path.loss_percent ? html`<dt>Lost</dt><dd class="fair">${path.loss_percent} % of the latest test packets</dd>` : nothing}
  ${path.fault ? html`<dt>Fault</dt><dd class="bad">${path.fault}</dd>` : nothing}`;

const kindOf = (state, path) =>
  `${path.kind}${path.via ? ` through ${nameOf(state, path.via)}` : ""}, ${path.is_encrypted ? "encrypted" : "not encrypted"}`;

const podList = (found, pods) => html`
  <h3>${counted(found.pods, "pod")}</h3>
  ${pods ? podTable(found, pods) : html`<p class="empty">Their names are known only for the present time.</p>`}`;

const podTable = (found, pods) => html`
  <div class="scroll" tabindex="0" role="region" aria-label="Pods of ${found.name}">
    <table>
      <tbody>
        ${pods.map((pod) => html`<tr><td>${pod.name}</td><td><code>${pod.addresses.join(" ")}</code></td></tr>`)}
      </tbody>
    </table>
  </div>`;
