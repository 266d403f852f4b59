// The map of workloads: who has talked to whom.

import { html, nothing, svg } from "./lit-html.js";
import { begin, fit, onFocus, onKey, onPointer, onWheel, zoomIn, zoomOut } from "./camera.js";
import { folded, fullName, groupOf } from "./folding.js";
import { LINE, placed } from "./layout.js";
import { age, count, counted, secondsSince } from "./words.js";

const PERIODS = new Map([[60, "hour"], [1440, "day"], [11520, "8 days"]]);
const MOST_NAMED = 20;
// What the page needs around the picture, in pixels.
const AROUND = { width: 80, height: 260 };
// That of `main` in style.css.
const WIDEST = 1600;
// The page is drawn often, and a layout takes a moment.
let last = {};

export function workloads(talks, isPast, { survey, point }) {
  const { minutes, namespace, hasRoutine, drawing, focus, fault, isAsking, read } = talks;
  const shown = drawing && shownOf(talks);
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
        <select @change=${(event) => survey({ namespace: event.target.value, open: new Map() })}>
          <option value="" ?selected=${!namespace}>all namespaces</option>
          ${[...new Set([...(drawing?.namespaces ?? []), namespace])].filter(Boolean).map((name) => html`<option value=${name} ?selected=${name === namespace}>${name}</option>`)}
        </select>
      </label>
      <label><input type="checkbox" .checked=${hasRoutine} @change=${(event) => point({ hasRoutine: event.target.checked })}> with DNS and probes</label>
      <span><button>Read again</button> ${drawing ? html`<span class="empty">${age(secondsSince(read))} old</span>` : nothing}</span>
      ${shown ? controls(talks, shown, point) : nothing}
    </form>
    ${isPast ? html`<p class="partial">The map does not follow the slider. It shows the whole period.</p>` : nothing}
    ${fault ? html`<p class="bad">${fault}</p>` : nothing}
    ${drawing?.missing.length ? partial(drawing.missing) : nothing}
    ${drawing?.off ? html`<pre tabindex="0">${drawing.off}</pre>` : nothing}
    ${shown ? picture(shown, talks, point) : nothing}
    ${drawing && !shown && !drawing.off && !drawing.missing.length ? html`<p class="empty">No connection between workloads is recorded in this period.</p>` : nothing}
    <p class="legend">
      ${shown ? html`
        <span>port (connections)</span><span class="bad">✕ blocked</span><span class="fair">○ blocked, but no fault of a policy</span>
        <span>? no answer</span><span>↻ within the box</span><span>some: only some pods are allowed</span>
        <span>${focus ? "Click an arrow for its rule." : "Click a namespace to open it, a workload to see its arrows alone, and an arrow for its rule."}</span>` : nothing}
      <span role="status">${isAsking ? "The nodes read their records …" : drawing?.period}</span>
    </p>
    ${drawing?.remarks.map((remark) => html`<p class="legend">Note: ${remark}.</p>`)}`;
}

function partial(missing) {
  const more = missing.length > MOST_NAMED ? ` and ${count(missing.length - MOST_NAMED)} more` : "";
  return html`<p class="partial" role="alert"><strong>▲ This map is incomplete.</strong>
    It lacks the record of ${counted(missing.length, "node")}: ${missing.slice(0, MOST_NAMED).join(", ")}${more}. The note below the map has the cause.</p>`;
}

function controls({ drawing, focus }, { boxes }, point) {
  const hasOpen = boxes.some((box) => box.namespace);
  const all = () => new Map(drawing.boxes.filter((box) => box.namespace || !hasOpen).map((box) => [groupOf(box), !hasOpen]));
  return html`
    <span class="zoom">
      <button type="button" @click=${() => point(focus ? { focus: "" } : { open: all(), chosen: "" })}>${focus ? "All workloads" : hasOpen ? "Close all" : "Open all"}</button>
      <button type="button" aria-label="Zoom out" @click=${zoomOut}>−</button>
      <button type="button" aria-label="Zoom in" @click=${zoomIn}>+</button>
      <button type="button" aria-label="Fit" @click=${() => fit()}>Fit</button>
    </span>`;
}

function shownOf(talks) {
  if (["drawing", "hasRoutine", "open", "focus"].every((name) => last[name] === talks[name])) return last.shown;
  const { boxes, arrows } = folded(talks);
  const room = { width: Math.max(300, Math.min(innerWidth, WIDEST) - AROUND.width), height: Math.max(300, innerHeight - AROUND.height) };
  const shown = boxes.length ? placed(boxes, arrows, room) : null;
  const opened = shown?.groups.filter(({ name }) => talks.open.get(name) && !last.open?.get(name)) ?? [];
  // By then the picture is in the page.
  if (shown) queueMicrotask(() => begin(shown, opened.length === 1 ? opened[0] : null, shown.boxes.find(({ id }) => id === talks.focus)));
  last = { ...talks, shown };
  return shown;
}

function picture({ groups, boxes, arrows }, { open, focus, chosen, touched }, point) {
  const arrow = arrows.find(({ id }) => id === chosen);
  const near = arrow ? [arrow] : arrows.filter(({ id, from, to }) => [id, from.id, to.id].includes(touched));
  const lit = new Set(near.flatMap(({ id, from, to }) => [id, from.id, to.id]));
  const dimmed = (id) => (lit.size && !lit.has(id) ? "dimmed" : "");
  const choose = (id, changes) => (event) => {
    if (event.type === "keydown" && ![" ", "Enter"].includes(event.key)) return;
    event.preventDefault();
    point({ chosen: "", touched: "", ...changes });
    // Another element stands for it now.
    if (event.type === "keydown") document.querySelector(`.talks [data-id="${CSS.escape(id)}"]`)?.focus({ preventScroll: true });
    else document.querySelector(".talks svg")?.focus({ preventScroll: true });
  };
  const toggle = ({ id, name }, isOpen) => choose(id, { open: new Map(open).set(name, isOpen), focus: "" });
  const ofArrow = ({ id }) => choose(id, { chosen: id === chosen ? "" : id });
  const ofBox = (box) => (box.members ? toggle(box, true) : choose(box.id, { focus: box.id === focus ? "" : box.id }));
  // The arrows of what is under the pointer stand out.
  const touch = (id) => () => id !== touched && point({ touched: id });
  // Other lines pass behind an open group.
  const isOfGroup = ({ from, to }) => from.group || to.group;
  const line = (each) => {
    const look = each.width || lit.has(each.id) ? each.outcome : "faint";
    return each.path ? svg`<path class="line ${look} ${dimmed(each.id)}" d=${each.path} marker-end="url(#head-${look})" @click=${ofArrow(each)}></path>` : nothing;
  };
  return html`
    <div class="talks" role="region" aria-label="Map of workloads">
      <svg tabindex="0" role="group" aria-label="Arrow keys move the map, plus and minus zoom it, and 0 fits it"
        @wheel=${onWheel} @pointerdown=${onPointer} @pointermove=${onPointer} @keydown=${onKey} @focusin=${onFocus}>
        <defs>
          ${["passed", "unanswered", "faint"].map((name) => svg`
            <marker id="head-${name}" class=${name} viewBox="0 0 8 8" refX="8" refY="4" markerWidth="9" markerHeight="9" markerUnits="userSpaceOnUse" orient="auto">
              <path d="M0 0 L8 4 L0 8 Z"></path></marker>`)}
          ${["blocked", "excused"].map((name) => svg`
            <marker id="head-${name}" class=${name} viewBox="0 0 4 12" refX="5" refY="6" markerWidth="4" markerHeight="14" markerUnits="userSpaceOnUse" orient="auto">
              <path d="M0 0 H4 V12 H0 Z"></path></marker>`)}
        </defs>
        ${arrows.filter((each) => !isOfGroup(each)).map(line)}
        ${groups.map((group) => svg`<g class="group">${frame(group)}</g>`)}
        ${arrows.filter(isOfGroup).map(line)}
        ${groups.map((group) => svg`
          <g class="title" role="button" tabindex="0" data-id=${group.id} data-name=${group.name} aria-expanded="true" aria-label=${group.name} @click=${toggle(group, false)} @keydown=${toggle(group, false)}>
            ${frame(group.title)}<text x=${group.title.x} y=${group.title.y}>− ${group.name}</text>
          </g>`)}
        ${boxes.map((box) => svg`
          <g class="box ${box.kind} ${box.members ? "closed" : ""} ${dimmed(box.id)}" role="button" tabindex="0" data-id=${box.id} data-name=${fullName(box)}
            aria-label=${box.members ? `${box.name}, ${box.members}` : fullName(box)} aria-expanded=${box.members ? "false" : nothing} aria-pressed=${box.members ? nothing : box.id === focus}
            @click=${ofBox(box)} @keydown=${ofBox(box)} @mousemove=${touch(box.id)} @mouseleave=${touch("")}>
            ${frame(box)}
            ${box.members
              ? svg`<text x=${box.x} y=${box.y - LINE / 2}>+ ${box.name}</text> <text class="members" x=${box.x} y=${box.y + LINE / 2 + 1}>${box.members}</text>`
              : svg`<text x=${box.x} y=${box.y}>${box.name}</text>`}
          </g>`)}
        ${arrows.filter((each) => each.width).map((each) => svg`
          <g class="arrow ${each.outcome} ${dimmed(each.id)}" role="button" tabindex="0" data-id=${each.id} aria-pressed=${each.id === chosen}
            aria-label="${fullName(each.from)} to ${fullName(each.to)}, ${each.outcome}: ${each.lines.join(" ")}" @click=${ofArrow(each)} @keydown=${ofArrow(each)}
            @mousemove=${touch(each.id)} @mouseleave=${touch("")}>
            ${frame(each)}
            ${each.lines.map((text, at) => svg`<text x=${each.x} y=${each.y + (at - (each.lines.length - 1) / 2) * LINE}>${text}</text> `)}
          </g>`)}
      </svg>
      ${arrow ? html`
        <div class="answer" role="region" aria-label="Arrow" aria-live="polite">
          <button type="button" @click=${() => point({ chosen: "" })}>Close</button>
          ${arrow.calls.map(details)}
        </div>` : nothing}
    </div>`;
}

const frame = ({ x, y, width, height }) => svg`<rect x=${x - width / 2} y=${y - height / 2} width=${width} height=${height} rx="5"></rect>`;

function details({ from, to, ports, more_ports: more, suggested }) {
  const isOpen = ports.some((port) => !port.reasons.length);
  return html`
    <h3>${fullName(from)} to ${fullName(to)}</h3>
    <ul>
      ${ports.map(({ port, connections, blocked, unanswered, last_s: time, is_timed: isTimed, reasons, ends, excuses, commands, is_partial: isPartial }) => html`
        <li>Port ${port}${ends ? ` (${ends})` : ""}:
          ${blocked ? html`<span class=${excuses.length ? "fair" : "bad"}>${count(blocked)} blocked</span>` : counted(connections, "connection")}${unanswered ? `, ${count(unanswered)} without an answer` : ""},
          last ${isTimed ? "at" : "no later than"} ${new Date(time * 1000).toLocaleString("en-GB")}.
          ${excuses.length ? `No fault of a policy: ${excuses.join("; ")}` : `Now${isPartial ? " only some of the pods are allowed" : ""}: ${reasons.join("; ") || "no policy decides"}`}.
          ${commands.length ? html`<p>This prints the rules that allow it:</p>${commands.map(command)}` : nothing}</li>`)}
      ${more ? html`<li>${counted(more, "more port")}</li>` : nothing}
    </ul>
    ${isOpen && suggested ? html`
      <p>These rules would allow it. <code>kubectl weave policy suggest</code> prints whole policies.</p>
      <pre tabindex="0">${suggested}</pre>` : nothing}`;
}

function command(line) {
  // The selection shows what was copied, and remains for Ctrl-C if the browser refuses.
  const copy = ({ target }) => {
    getSelection().selectAllChildren(target.previousElementSibling);
    navigator.clipboard?.writeText(line).catch(() => {});
  };
  return html`<p class="command"><code>${line}</code><button type="button" @click=${copy}>Copy</button></p>`;
}
