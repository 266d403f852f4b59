// Which workloads may connect to each other, and why.

import { html, nothing } from "./lit-html.js";

const MOST_PORTS = 6;

export function policies(view, actions) {
  const { port, namespaces, known, fault, isAsking } = view.policies;
  const used = portsOf(view.rows);
  return html`
    <form class="filter ports" @submit=${(event) => {
      event.preventDefault();
      const asked = new FormData(event.target);
      actions.compare(Number(asked.get("port")), [...new Set(asked.getAll("namespace").filter(Boolean))]);
    }}>
      <label>Allowed connections to TCP port <input name="port" type="number" min="1" max="65535" required .value=${String(port)}></label>
      <button>Show</button>
      ${used.length ? html`<span class="empty">In use:</span>` : nothing}
      ${used.map((each) => html`<button type="button" aria-label="Port ${each}" @click=${() => actions.compare(each, namespaces)}>${each}</button>`)}
      ${known.length > 1 ? html`
        <label>Namespaces ${choice("all", known, namespaces[0])}</label>
        <label>and ${choice("no other", known, namespaces[1])}</label>` : nothing}
    </form>
    ${view.past ? html`<p class="empty">Policies are shown as they are now.</p>` : nothing}
    ${fault ? html`<p class="bad">${fault}</p>` : nothing}
    ${isAsking ? html`<p class="empty" role="status">npc compares the workloads …</p>` : answer(view.policies, actions)}
    ${question(view.question, actions)}`;
}

const question = ({ words, why }, actions) => html`
  <form class="filter" aria-label="One connection" @submit=${(event) => {
    event.preventDefault();
    const asked = new FormData(event.target);
    actions.examine(["from", "to", "number"].map((name) => asked.get(name).trim()));
  }}>
    <label>From <input name="from" required placeholder="namespace/pod"></label>
    <label>to <input name="to" required placeholder="domain name, pod or address"></label>
    <label>on TCP <input name="number" type="number" min="1" max="65535" required value="443"></label>
    <button>Examine</button>
  </form>
  ${words ? html`
    <div class="answer" role="region" aria-label="Examination" aria-live="polite">
      <h3>weave why ${words.join(" ")}</h3>
      ${why ? html`<pre tabindex="0">${why}</pre>` : html`<p class="empty">The nodes examine the connection …</p>`}
    </div>` : nothing}`;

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

function answer({ matrix, chosen, port, why }, actions) {
  if (!matrix) return html`<p class="empty">Choose a port. The table then shows which workloads may connect to it. A click on a cell gives the reason.</p>`;
  // The last one is the outside.
  if (matrix.sources.length < 2) return html`<p class="empty">No workload is known. This node learns about them from npc, which runs on Kubernetes with network policies enabled.</p>`;
  return html`
    <div class="beside">
      ${table(matrix, chosen, actions)}
      ${chosen ? reasons(chosen, port, why) : html`<p class="answer empty">Choose a cell to see which policy decides, and whether a connection works.</p>`}
    </div>
    ${matrix.left_out ? html`<p class="empty">${matrix.left_out} more workloads are not shown. Choose one or two namespaces to see theirs.</p>` : nothing}`;
}

const table = (matrix, chosen, actions) => html`
  <div class="sideways" tabindex="0" role="region" aria-label="Policies">
    <table class="matrix">
      <thead><tr><th>from ↓ to →</th>${matrix.destinations.map((each) => html`<th scope="col">${each.name}</th>`)}</tr></thead>
      <tbody>
        ${matrix.rows.map((cells, row) => html`
          <tr>
            <th scope="row">${matrix.sources[row].name}</th>
            ${cells.map((cell, column) => {
              const [from, to] = [matrix.sources[row], matrix.destinations[column]];
              const isChosen = chosen?.from === from && chosen?.to === to;
              return html`<td>${verdict(cell, from, to, isChosen, actions)}</td>`;
            })}
          </tr>`)}
      </tbody>
    </table>
  </div>`;

function verdict(cell, from, to, isChosen, actions) {
  if (cell.is_allowed === null) return html`<span title=${cell.reasons.join("; ")}>–</span>`;
  const [sign, kind, word] = cell.is_allowed ? ["✓", "good", "allowed"] : ["✕", "bad", "denied"];
  return html`<button class="verdict ${kind}" aria-pressed=${isChosen} aria-label="${from.name} to ${to.name}: ${word}"
    @click=${() => actions.choose({ cell, from, to })}>${sign}</button>`;
}

const reasons = ({ cell, from, to }, port, why) => html`
  <div class="answer" role="region" aria-label="Reason" aria-live="polite">
    <p><strong>${from.name}</strong> to <strong>${to.name}</strong>:
      ${cell.is_allowed ? html`<strong class="good">✓ allowed</strong>` : html`<strong class="bad">✕ denied</strong>`}</p>
    <ul>${cell.reasons.map((reason) => html`<li>${reason}</li>`)}</ul>
    <h3>weave why ${from.example} ${to.example} ${port}</h3>
    ${why ? html`<pre tabindex="0">${why}</pre>` : html`<p class="empty">The nodes examine the connection …</p>`}
  </div>`;
