// The map of workloads: who has talked to whom.

import { html, nothing, svg } from "./lit-html.js";
import { LINE, placed } from "./layout.js";
import { count, counted } from "./words.js";

const PERIODS = new Map([[60, "hour"], [1440, "day"], [11520, "8 days"]]);
const PORTS_IN_LABEL = 2;
// A port scan would fill the map.
const MOST_BLOCKED = 6;
const LONGEST_NAME = 28;
// Text must stay readable, so a larger map scrolls.
const SMALLEST_SCALE = 0.8;
const LARGEST_SCALE = 1.15;
const short = new Intl.NumberFormat("en", { notation: "compact" });
// The page is drawn often, and a layout takes a moment.
let last = {};

export function workloads({ minutes, namespace, hasRoutine, drawing, focus, chosen, fault, isAsking }, { survey, point }) {
  const shown = drawing && shownOf(drawing, hasRoutine, focus);
  return html`
    <form class="choices" aria-label="Map" @submit=${(event) => {
      event.preventDefault();
      survey({});
    }}>
      <label>Period
        <select @change=${(event) => survey({ minutes: Number(event.target.value) })}>
          ${[...PERIODS].map(([value, name]) => html`<option value=${value} ?selected=${value === minutes}>last ${name}</option>`)}
        </select>
      </label>
      <label>Around
        <select @change=${(event) => survey({ namespace: event.target.value })}>
          <option value="" ?selected=${!namespace}>all namespaces</option>
          ${drawing?.namespaces.map((name) => html`<option value=${name} ?selected=${name === namespace}>${name}</option>`)}
        </select>
      </label>
      <label><input type="checkbox" .checked=${hasRoutine} @change=${(event) => point({ hasRoutine: event.target.checked })}> with DNS, and nodes that call their own pods</label>
      <button>Read again</button>
      ${focus ? html`<button type="button" @click=${() => point({ focus: "" })}>All workloads</button>` : nothing}
      <span class="empty" role="status">${isAsking ? "The nodes read their records …" : drawing?.period}</span>
    </form>
    ${fault ? html`<p class="bad">${fault}</p>` : nothing}
    ${drawing?.off ? html`<pre tabindex="0" class="wrapped">${drawing.off}</pre>` : nothing}
    ${shown ? [picture(shown, focus, chosen, point), details(shown.arrows.find((arrow) => arrow.id === chosen))] : nothing}
    ${drawing && !shown && !drawing.off ? html`<p class="empty">No connection between workloads is recorded in this period.</p>` : nothing}
    ${drawing?.remarks.map((remark) => html`<p class="empty">Note: ${remark}.</p>`)}`;
}

function shownOf(drawing, hasRoutine, focus) {
  if (last.drawing === drawing && last.hasRoutine === hasRoutine && last.focus === focus) return last.shown;
  const boxes = drawing.boxes.map((box, at) => ({ ...box, id: `box ${at}`, text: cut(box.name) }));
  const wanted = drawing.arrows
    .map((arrow, at) => ({ ...arrow, id: `arrow ${at}`, from: boxes[arrow.source], to: boxes[arrow.destination], lines: label(arrow) }))
    .filter((arrow) => (hasRoutine || !arrow.is_routine) && (!focus || [arrow.from.id, arrow.to.id].includes(focus)));
  const attempts = ({ ports }) => ports.reduce((sum, port) => sum + port.blocked, 0);
  const blocked = wanted.filter((arrow) => arrow.is_blocked).sort((one, other) => attempts(other) - attempts(one));
  const hidden = new Set(focus ? [] : blocked.slice(MOST_BLOCKED));
  const arrows = wanted.filter((arrow) => !hidden.has(arrow));
  const used = new Set(arrows.flatMap(({ from, to }) => [from, to]));
  last = { drawing, hasRoutine, focus, shown: arrows.length ? { ...placed([...used], arrows), hidden: hidden.size } : null };
  return last.shown;
}

const cut = (name) => (name.length > LONGEST_NAME ? `${name.slice(0, LONGEST_NAME - 1)}…` : name);
const fullName = (box) => (box.namespace ? `${box.namespace}/${box.name}` : box.name);
const isSilent = (arrow) => !arrow.is_blocked && arrow.ports.every((port) => !port.connections);
const outcome = (arrow) => (arrow.is_blocked ? "blocked" : isSilent(arrow) ? "unanswered" : "passed");

function label({ source, destination, ports, more_ports: more, is_blocked: isBlocked }) {
  const lines = ports.slice(0, PORTS_IN_LABEL).map(({ port, connections, blocked, unanswered }) =>
    `${source === destination ? "↻ " : ""}${isBlocked ? "✕ " : connections ? "" : "? "}${port} (${short.format(connections || blocked || unanswered)})`);
  const others = ports.length + more - lines.length;
  return others ? [...lines, `+${counted(others, "port")}`] : lines;
}

function picture({ width, height, groups, boxes, arrows, hidden }, focus, chosen, point) {
  const near = arrows.filter(({ id }) => id === chosen);
  const lit = new Set(near.flatMap(({ id, from, to }) => [id, from.id, to.id]));
  const dimmed = (id) => (chosen && !lit.has(id) ? "dimmed" : "");
  const choose = (id) => (event) => {
    if (event.type === "keydown" && ![" ", "Enter"].includes(event.key)) return;
    event.preventDefault();
    point(id.startsWith("box") ? { focus: id === focus ? "" : id } : { chosen: id === chosen ? "" : id });
  };
  const size = `max-width: ${width * LARGEST_SCALE}px; min-width: ${width * SMALLEST_SCALE}px`;
  return html`
    <div class="talks" tabindex="0" role="region" aria-label="Map of workloads">
      <svg viewBox="0 0 ${width} ${height}" .style=${size}>
        <defs>${["passed", "unanswered"].map((name) => svg`
          <marker id="head-${name}" class=${name} viewBox="0 0 8 8" refX="8" refY="4" markerWidth="9" markerHeight="9" markerUnits="userSpaceOnUse" orient="auto">
            <path d="M0 0 L8 4 L0 8 Z"></path></marker>`)}
          <marker id="head-blocked" class="blocked" viewBox="0 0 4 12" refX="5" refY="6" markerWidth="4" markerHeight="14" markerUnits="userSpaceOnUse" orient="auto">
            <path d="M0 0 H4 V12 H0 Z"></path></marker>
        </defs>
        ${groups.map((group) => svg`
          <rect class="group" x=${group.x - group.width / 2} y=${group.y - group.height / 2} width=${group.width} height=${group.height} rx="8"></rect>`)}
        ${arrows.filter((arrow) => arrow.points).map((arrow) => svg`
          <path class="line ${outcome(arrow)} ${dimmed(arrow.id)}" d=${curve(arrow.points)} marker-end="url(#head-${outcome(arrow)})" @click=${choose(arrow.id)}></path>`)}
        ${groups.map((group) => svg`
          <text class="title" x=${group.x - group.width / 2 + 8} y=${group.y - group.height / 2 + 4}>${group.name}</text>`)}
        ${arrows.map((arrow) => svg`
          <g class="arrow ${outcome(arrow)} ${dimmed(arrow.id)}" role="button" tabindex="0" aria-pressed=${arrow.id === chosen}
            aria-label="${fullName(arrow.from)} to ${fullName(arrow.to)}, ${outcome(arrow)}: ${arrow.lines.join(" ")}" @click=${choose(arrow.id)} @keydown=${choose(arrow.id)}>
            ${frame(arrow)}
            ${arrow.lines.map((line, at) => svg`<text x=${arrow.x} y=${arrow.y + (at - (arrow.lines.length - 1) / 2) * LINE}>${line}</text>`)}
          </g>`)}
        ${boxes.map((box) => svg`
          <g class="box ${box.kind} ${dimmed(box.id)}" role="button" tabindex="0" aria-pressed=${box.id === focus} aria-label=${fullName(box)}
            @click=${choose(box.id)} @keydown=${choose(box.id)}>
            <title>${fullName(box)}</title>${frame(box)}<text x=${box.x} y=${box.y}>${box.text}</text>
          </g>`)}
      </svg>
    </div>
    <p class="legend"><span>port (connections)</span><span class="bad">✕ and dashes: blocked</span><span>? and dots: no answer</span><span>↻ among its own pods</span>
      <span>Click a workload to see its arrows alone, and an arrow for its rule.</span></p>
    ${hidden ? html`<p class="bad">✕ Further blocked arrows: ${count(hidden)}. A click on a workload shows all of its own.</p>` : nothing}`;
}

const frame = ({ x, y, width, height }) => svg`<rect x=${x - width / 2} y=${y - height / 2} width=${width} height=${height} rx="5"></rect>`;

function curve([first, ...others]) {
  const end = others.pop();
  const bends = others.map((point, at) => {
    const next = others[at + 1];
    return `Q${point.x} ${point.y} ${next ? `${(point.x + next.x) / 2} ${(point.y + next.y) / 2}` : `${end.x} ${end.y}`}`;
  });
  return `M${first.x} ${first.y} ${bends.join(" ") || `L${end.x} ${end.y}`}`;
}

function details(arrow) {
  if (!arrow) return nothing;
  const { from, to, ports, more_ports: more, suggested } = arrow;
  const isOpen = ports.some((port) => !port.reasons.length);
  return html`
    <div class="answer" role="region" aria-label="Arrow" aria-live="polite">
      <h3>${fullName(from)} to ${fullName(to)}</h3>
      <ul>
        ${ports.map(({ port, connections, blocked, unanswered, last_s: time, reasons }) => html`
          <li>Port ${port}: ${blocked ? html`<span class="bad">✕ ${count(blocked)} blocked</span>` : counted(connections, "connection")}${unanswered ? `, ${count(unanswered)} without an answer` : ""},
            last at ${new Date(time * 1000).toLocaleString("en-GB")}. Now: ${reasons.join("; ") || "no policy decides"}.</li>`)}
        ${more ? html`<li>${counted(more, "more port")}</li>` : nothing}
      </ul>
      ${isOpen && suggested ? html`
        <p>These rules would allow it. <code>kubectl weave policy suggest</code> prints whole policies, and also knows the Services.</p>
        <pre tabindex="0">${suggested}</pre>` : nothing}
    </div>`;
}
