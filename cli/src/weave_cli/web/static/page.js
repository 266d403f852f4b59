// The whole page.

import { html, nothing } from "./lit-html.js";
import { finding } from "./finding.js";
import { flows } from "./flows.js";
import { map } from "./map.js";
import { events, problems } from "./news.js";
import { node } from "./node.js";
import { paths } from "./paths.js";
import { policies } from "./policies.js";
import { ring } from "./ring.js";
import { isLost, notice, time } from "./time.js";
import { workloads } from "./workloads.js";
import { counted, nameOf } from "./words.js";

export function page(view, actions) {
  const state = view.past ?? { ...view.live, isLost: isLost(view) };
  const { selected } = view;
  const own = ownName(state);
  const talks = section(view.talks.drawing?.arrows.length ? "full screen" : "full", "Workloads", workloads(view.talks, view.pastTime !== null, actions));
  // A cluster that records has them on the first screen.
  const isFirst = view.talks.drawing?.period;
  return html`
    <header>
      <h1>weave-net</h1>
      ${summary(state, own, view.past)}
      ${time(view, actions.travel)}
      ${notice(view, actions.travel)}
    </header>
    <main>
      ${isFirst ? talks : nothing}
      ${section("wide", "Nodes", [map(state, selected, actions.select, view.isNarrow), finding(view.finding, actions)])}
      ${section("", "Problems", [problems(state, actions.select), html`<h3>Events</h3>`, events(state, actions.travel)])}
      ${section("", nameOf(state, selected) || "Node", node(state, selected, view.past ? null : view.pods))}
      ${section("", `Paths from ${own}`, [paths(state, selected, actions.select), gateways(state.egress)])}
      ${section("", "Addresses", ring(state, selected, actions.select))}
      ${section("full", state.has_all_flows ? "Connections" : `Connections of pods on ${own}`, flows(view, actions))}
      ${isFirst ? nothing : talks}
      ${section("full", "Policies", policies(view, actions))}
    </main>`;
}

const section = (size, title, content) => html`<section class=${size}><h2>${title}</h2>${content}</section>`;

const gateways = (entries) =>
  entries?.length ? html`<h3>Egress gateways</h3><ul class="news">${entries.map((entry) => html`<li>${entry}</li>`)}</ul>` : nothing;

const ownName = (state) => state.nodes.find((each) => each.is_self)?.name ?? "this node";

function summary(state, own, isPast) {
  const pods = state.nodes.reduce((sum, each) => sum + (each.pods ?? 0), 0);
  const away = state.nodes.filter((each) => !each.is_reachable).length;
  const faults = state.problems.length;
  const none = isPast ? html`<strong>No problem then</strong>` : html`<strong class="good">✓ No problem</strong>`;
  return html`
    <p class="summary">
      ${state.isLost ? html`<strong>? State unknown</strong>` : faults ? html`<strong class="bad">✕ ${counted(faults, "problem")}</strong>` : none}
      · ${counted(state.nodes.length, "node")}${away ? html`, <span class="bad">${away} unreachable</span>` : nothing}
      · ${counted(pods, "pod")} · seen from ${own}
    </p>`;
}
