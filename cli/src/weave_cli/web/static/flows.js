// Connections between namespaces, with a filter.

import { html, nothing } from "./lit-html.js";
import { minutes } from "./minutes.js";
import { clock, count, counted } from "./words.js";

const MOST_ROWS = 100;
// A larger table has hardly any number in its cells.
const MOST_IN_MATRIX = 12;
const inOrder = new Intl.Collator("en", { numeric: true }).compare;
export const MINUTES = [5, 15, 60];

export function flows(view, { filter: change, travel }) {
  const { rows, filter } = view;
  const fault = view.live.flows_fault;
  const names = [...new Set(rows.flatMap(({ kind }) => [kind.source_group, kind.destination_group]))].sort(inOrder);
  const shown = rows.filter((row) => fits(row.kind, filter));
  return html`
    <form class="filter" @submit=${(event) => event.preventDefault()}>
      <label>Last
        <select @change=${(event) => change({ minutes: Number(event.target.value) })}>
          ${MINUTES.map((minutes) => html`<option value=${minutes} ?selected=${minutes === filter.minutes}>${minutes} minutes</option>`)}
        </select>
      </label>
      <label><input type="checkbox" .checked=${filter.blocked} @change=${(event) => change({ blocked: event.target.checked })}> only blocked</label>
      <label>Pod, domain, port or policy <input type="search" .value=${filter.text} @input=${(event) => change({ text: event.target.value })}></label>
      <fieldset ?hidden=${!names.length}>
        <legend>Namespaces</legend>
        ${names.map((name) => html`
          <label><input type="checkbox" .checked=${filter.namespaces.has(name)} @change=${() => change({ namespaces: toggled(filter.namespaces, name) })}> ${name}</label>`)}
        ${filter.namespaces.size ? html`<button type="button" @click=${() => change({ namespaces: new Set() })}>All</button>` : nothing}
      </fieldset>
    </form>
    ${fault ? html`<p class="empty">Connections are not recorded: ${fault}</p>` : nothing}
    ${shown.length ? [html`<div class="beside">${between(shown)} ${minutes(view.minutes, view.live, travel)}</div>`, list(shown)] : fault ? nothing : none(rows, filter, change, view.live)}`;
}

const none = (rows, filter, change, { time_s: now, kept_since_s: since }) =>
  rows.length
    ? html`
        <p class="empty">None of ${counted(rows.length, "kind")} of connections fits the filter.
          <button @click=${() => change({ blocked: false, text: "", namespaces: new Set() })}>Show all</button></p>`
    : html`<p class="empty">No pod has opened a connection ${now - since < filter.minutes * 60 ? `since ${clock(since)}` : `in the last ${filter.minutes} minutes`}. A new one appears here within seconds.</p>`;

function fits(kind, { blocked, text, namespaces }) {
  if (blocked && !kind.is_blocked) return false;
  if (namespaces.size && !namespaces.has(kind.source_group) && !namespaces.has(kind.destination_group)) return false;
  return [kind.source, kind.destination, ...kind.reasons].join(" ").toLowerCase().includes(text.toLowerCase());
}

function toggled(names, name) {
  const changed = new Set(names);
  if (!changed.delete(name)) changed.add(name);
  return changed;
}

function between(rows) {
  const sums = new Map();
  for (const { kind, connections } of rows) {
    const key = JSON.stringify([kind.source_group, kind.destination_group]);
    const sum = sums.get(key) ?? { passed: 0, blocked: 0 };
    sum[kind.is_blocked ? "blocked" : "passed"] += connections;
    sums.set(key, sum);
  }
  const sources = [...new Set(rows.map((row) => row.kind.source_group))].sort(inOrder);
  const destinations = [...new Set(rows.map((row) => row.kind.destination_group))].sort(inOrder);
  return Math.max(sources.length, destinations.length) > MOST_IN_MATRIX ? pairs(sums) : matrix(sums, sources, destinations);
}

// Blocked connections first.
const pairs = (sums) => html`
  <div class="scroll" tabindex="0" role="region" aria-label="Connections between namespaces">
    <table class="close">
      <thead><tr><th>From</th><th>To</th><th class="number">Connections</th></tr></thead>
      <tbody>
        ${[...sums].sort(([, one], [, other]) => other.blocked - one.blocked || other.passed - one.passed).map(([key, sum]) => html`
          <tr>${JSON.parse(key).map((name) => html`<td>${name}</td>`)}${cell(sum)}</tr>`)}
      </tbody>
    </table>
  </div>`;

function matrix(sums, sources, destinations) {
  return html`
    <div class="sideways" tabindex="0" role="region" aria-label="Connections between namespaces">
      <table class="matrix">
        <thead><tr><th>from ↓ to →</th>${destinations.map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
        <tbody>
          ${sources.map((from) => html`
            <tr><th scope="row">${from}</th>${destinations.map((to) => cell(sums.get(JSON.stringify([from, to]))))}</tr>`)}
        </tbody>
      </table>
    </div>`;
}

const cell = (sum) =>
  sum
    ? html`<td class="number">
        ${sum.passed ? count(sum.passed) : nothing}${sum.passed && sum.blocked ? "," : nothing}
        ${sum.blocked ? html`<span class="bad">✕ ${count(sum.blocked)} blocked</span>` : nothing}
      </td>`
    : html`<td></td>`;

const list = (rows) => html`
  <div class="scroll" tabindex="0" role="region" aria-label="Connections">
    <table class="broad">
      <thead><tr><th>From</th><th>To</th><th>Protocol</th><th class="number">Connections</th><th>Policy</th></tr></thead>
      <tbody>
        ${rows.slice(0, MOST_ROWS).map(({ kind, connections }) => html`
          <tr>
            <td>${kind.source || `${kind.source_group}, others`}</td>
            <td>${kind.destination || `${kind.destination_group}, others`}</td>
            <td>${kind.is_blocked ? html`<span class="bad">✕ ${kind.protocol} blocked</span>` : kind.protocol}</td>
            <td class="number">${count(connections)}</td>
            <td>${kind.reasons.join("; ")}</td>
          </tr>`)}
      </tbody>
    </table>
  </div>
  ${rows.length > MOST_ROWS ? html`<p class="empty">${counted(rows.length - MOST_ROWS, "more row")} fit the filter.</p>` : nothing}`;
