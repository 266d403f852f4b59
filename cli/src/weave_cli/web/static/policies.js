// Which workloads may connect to each other, and why.

import { html, nothing } from "./lit-html.js";
import { age, secondsSince } from "./words.js";

const MOST_PORTS = 6;
const FRESH_S = 5;

export function policies(view, actions) {
  const { port, namespaces, known, fault, isAsking } = view.policies;
  const used = portsOf(view.rows);
  return html`
    <form class="filter ports" @submit=${(event) => {
      event.preventDefault();
      const asked = new FormData(event.target);
      actions.compare({ port: Number(asked.get("port")), namespaces: [...new Set(asked.getAll("namespace").filter(Boolean))], pages: [0, 0] });
    }}>
      <label>Allowed connections to TCP port <input name="port" type="number" min="1" max="65535" required .value=${String(port)}></label>
      <button>Show</button>
      ${used.length ? html`<span class="empty">In use:</span>` : nothing}
      ${used.map((each) => html`<button type="button" aria-label="Port ${each}" @click=${() => actions.compare({ port: each })}>${each}</button>`)}
      ${known.length > 1 ? html`
        <label>Namespaces ${choice("all", known, namespaces[0])}</label>
        <label>and ${choice("no other", known, namespaces[1])}</label>` : nothing}
    </form>
    ${view.past ? html`<p class="empty">Policies are shown as they are now.</p>` : nothing}
    ${fault ? html`<p class="bad">${fault}</p>` : nothing}
    ${isAsking ? html`<p class="empty" role="status">npc compares the workloads …</p>` : fault ? nothing : answer(view.policies, view.chosen, actions)}
    ${question(view.question, actions)}`;
}

const question = (asked, actions) => html`
  <form class="filter" aria-label="One connection" @submit=${(event) => {
    event.preventDefault();
    const asked = new FormData(event.target);
    actions.examine(["from", "to", "number"].map((name) => asked.get(name).trim()));
  }}>
    <label>From <input name="from" required size="28" placeholder="namespace/workload or pod"></label>
    <label>to <input name="to" required size="28" placeholder="workload, domain or address"></label>
    <label>on TCP <input name="number" type="number" min="1" max="65535" required value="443"></label>
    <button>Examine</button>
  </form>
  ${asked.words ? examination("Examination", asked) : nothing}`;

const choice = (none, names, chosen) => html`
  <select name="namespace" @change=${(event) => event.target.form.requestSubmit()}>
    <option value="" ?selected=${!chosen}>${none}</option>
    ${names.map((name) => html`<option ?selected=${name === chosen}>${name}</option>`)}
  </select>`;

// The most frequent ports of the shown connections.
function portsOf(rows) {
  const found = rows.filter(({ kind }) => kind.protocol === "TCP").map(({ kind }) => Number(kind.destination.match(/:(\d+)$/)?.[1]));
  return [...new Set(found.filter(Boolean))].slice(0, MOST_PORTS);
}

function answer({ matrix, pages, read }, chosen, actions) {
  if (!matrix) return html`<p class="empty">Choose a port. The table then shows which workloads may connect to it. A click on a cell gives the reason.</p>`;
  if (!matrix.pages.length) return html`<p class="empty">No workload is known. This node learns about them from npc, which runs on Kubernetes with network policies enabled.</p>`;
  const turn = (name, side) => html`
    <label>${name}
      <select name=${name} @change=${(event) => actions.compare({ pages: pages.with(side, Number(event.target.value)) })}>
        ${matrix.pages.map(([first, last], at) => html`<option value=${at} ?selected=${at === pages[side]}>${first} … ${last}</option>`)}
      </select>
    </label>`;
  return html`
    ${matrix.pages.length > 1 ? html`<div class="filter">${turn("Rows", 0)} ${turn("Columns", 1)}</div>` : nothing}
    <div class="beside">
      ${table(matrix, read, chosen, actions)}
      ${chosen.words ? examination("Reason", chosen) : html`<p class="answer empty">Choose a cell to see which policy decides, and whether a connection works.</p>`}
    </div>
    <p class="legend">
      <span class="good">✓ all pods</span> <span class="bad">✕ no pod</span> <span class="fair">some: it depends on the pod or address</span>
      <span>? cannot tell</span> <span>outside: 198.51.100.1 or 2001:db8::1</span>
      ${secondsSince(read) > FRESH_S ? html`<strong class="fair">▲ These verdicts are ${age(secondsSince(read))} old.</strong>` : nothing}
    </p>`;
}

const table = (matrix, read, chosen, actions) => html`
  <div class="sideways" tabindex="0" role="region" aria-label="Policies">
    <table class="matrix">
      <thead><tr><th>from ↓ to →</th>${matrix.destinations.map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
      <tbody>
        ${matrix.sources.map((from, row) => html`
          <tr>
            <th scope="row">${from}</th>
            ${matrix.destinations.map((to, column) => {
              const cell = matrix.rows[row][column];
              const isChosen = chosen.words?.[0] === from && chosen.words[1] === to;
              // A click asks npc again, so its answer counts until the next table arrives.
              const examined = isChosen && chosen.read > read && chosen.answer?.cell;
              return html`<td>${verdict(examined || cell, from, to, isChosen, actions)}</td>`;
            })}
          </tr>`)}
      </tbody>
    </table>
  </div>`;

function lookOf({ is_allowed: isAllowed, is_partial: isPartial }) {
  if (isPartial) return { sign: "some", kind: "fair", word: "some pairs of pods are allowed" };
  if (isAllowed === null) return { sign: "?", kind: "empty", word: "cannot tell" };
  return isAllowed ? { sign: "✓", kind: "good", word: "allowed" } : { sign: "✕", kind: "bad", word: "denied" };
}

function verdict(cell, from, to, isChosen, actions) {
  if (!cell.has_pairs) return html`<span title=${cell.doubt}>–</span>`;
  const { sign, kind, word } = lookOf(cell);
  return html`<button class="verdict ${kind}" aria-pressed=${isChosen} aria-label="${from} to ${to}: ${word}" title=${cell.doubt || nothing}
    @click=${() => actions.choose(from, to)}>${sign}</button>`;
}

const examination = (name, { words: [from, to, port], answer, fault, read }) => html`
  <div class="answer" role="region" aria-label=${name}>
    <div aria-live="polite">
      ${answer?.cell ? reasons(answer.cell, from, to) : nothing}
      ${answer && !answer.cell && (answer.source !== from || answer.destination !== to) ? html`<p>This holds for one pod. Other pods of the workload may differ.</p>` : nothing}
      <h3>weave why ${answer?.source ?? from} ${answer?.destination ?? to} ${port}</h3>
      ${answer || fault ? html`<pre tabindex="0">${answer?.why ?? fault}</pre>` : html`<p class="empty">The nodes examine the connection …</p>`}
    </div>
    ${answer ? html`<p class="legend">Asked ${age(secondsSince(read))} ago.</p>` : nothing}
  </div>`;

const reasons = (cell, from, to) => html`
  <p><strong>${from}</strong> to <strong>${to}</strong>:
    <strong class=${lookOf(cell).kind}>${lookOf(cell).word}</strong>${cell.doubt ? `: ${cell.doubt}` : ""}</p>
  <ul>${cell.examples.map((each) => html`
    <li>${each.source} to ${each.destination} is ${lookOf(each).word}: ${each.reasons.join("; ")}</li>`)}
  </ul>`;
