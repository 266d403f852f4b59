// The slider through the last hour, with a mark for each fault and each repair.

import { html, nothing, svg } from "./lit-html.js";
import { age, clock, secondsSince } from "./words.js";

const WIDTH = 1000;
// The server has a new state at least every two seconds.
const LOST_S = 3.5;

export const isLost = (view) => secondsSince(view.heard) > LOST_S;

export function time(view, travel) {
  const { kept_since_s: oldest, time_s: newest, events } = view.live;
  const isNow = view.pastTime === null;
  const shown = view.pastTime ?? newest;
  const move = (event) => {
    const chosen = Number(event.target.value);
    travel(chosen >= newest ? null : chosen);
  };
  return html`
    <div class="time">
      <span class="end">${clock(oldest)}</span>
      <div class="slider" title="Move it to see the cluster at an earlier time">
        <input type="range" min=${oldest} max=${newest} step="1" .value=${String(shown)} @input=${move}
          aria-label="Time" aria-valuetext=${isNow ? "now" : clock(shown)}>
        ${marks(events, oldest, newest)}
      </div>
      <button aria-pressed=${isNow} @click=${() => travel(null)}>Now</button>
    </div>`;
}

// Says that the data is stale or from the past, and how old it is.
export function notice(view, travel) {
  const { silent, time_s: newest, known_s: known } = view.live;
  const now = newest + secondsSince(view.heard);
  const cause = isLost(view) ? view.lost || "weave web does not answer" : silent.length ? `no answer from ${silent.join(", ")}` : "";
  return html`
    ${cause ? html`
      <p class="lost"><strong role="alert">▲ Stale data: ${cause}.</strong> The last complete state is ${age(now - known)} old.</p>` : nothing}
    ${view.pastTime === null ? nothing : html`
      <p class="past">
        <span role="status">You see the cluster at <strong>${clock(view.pastTime)}</strong></span>, ${age(now - view.pastTime)} ago.
        <button @click=${() => travel(null)}>Back to now</button>
      </p>`}`;
}

function marks(events, oldest, newest) {
  const shown = events.filter((each) => each.kind !== "change" && each.time_s >= oldest);
  const place = ({ time_s }) => ((time_s - oldest) / Math.max(1, newest - oldest)) * WIDTH;
  return html`
    <svg viewBox="0 0 ${WIDTH} 6" preserveAspectRatio="none" aria-hidden="true">
      ${shown.map((each) => svg`<line class=${each.kind} x1=${place(each)} x2=${place(each)} y1="0" y2="6"></line>`)}
    </svg>`;
}
