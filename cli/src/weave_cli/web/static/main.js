// Follows the cluster and draws the page after each change.

import { render } from "./lit-html.js";
import { MINUTES } from "./flows.js";
import { page } from "./page.js";
import { Lost, Refused, ask, askWithin } from "./server.js";

const RETRY_MS = 1000;
const FLOWS_MS = 2000;
const TICK_MS = 500;
// A port-forward that hangs must not keep the page from the next one.
const STATE_PATIENCE_MS = 15000;
// npc has other work, so it gets a rest of at least twice the time that a matrix took.
const MATRIX_MS = 2000;

const NO_QUESTION = { words: null, answer: null, fault: "" };
// Also in style.css.
const narrow = matchMedia("(max-width: 40rem)");

const view = {
  revision: 0,
  live: null,
  // The state at the chosen time. null: the current one.
  past: null,
  pastTime: null,
  // When the last new state came, by the clock of this browser.
  heard: 0,
  lost: "",
  selected: "",
  pods: [],
  rows: [],
  minutes: [],
  finding: { text: "", found: null },
  filter: { minutes: MINUTES[0], blocked: false, text: "", namespaces: new Set() },
  policies: { port: 80, namespaces: [], pages: [0, 0], known: [], matrix: null, read: 0, fault: "", isAsking: false },
  chosen: NO_QUESTION,
  talks: { minutes: 60, namespace: "", hasRoutine: false, drawing: null, open: new Map(), focus: "", chosen: "", touched: "", fault: "", isAsking: false, read: 0, ...remembered() },
  question: NO_QUESTION,
  isNarrow: narrow.matches,
};

const actions = {
  async select(peer) {
    view.selected = peer;
    view.pods = [];
    draw();
    await readPods();
  },
  async find(text) {
    view.finding = { text, found: text.trim() ? await ask("find", text) : null };
    draw();
  },
  async travel(time) {
    view.pastTime = time;
    if (time === null) view.past = null;
    draw();
    const state = time === null ? null : await ask("at", time).catch(() => null);
    // The slider may have moved on.
    if (view.pastTime === time) Object.assign(view, { past: state, pastTime: state && time });
    draw();
    await readFlows();
  },
  async filter(changes) {
    view.filter = { ...view.filter, ...changes };
    draw();
    if ("minutes" in changes) await readFlows();
  },
  // Goes on until the next question, because a policy can change at any time.
  async compare(changes) {
    const asked = { ...view.policies, ...changes, matrix: null, fault: "", isAsking: true };
    const isWanted = () => view.policies === asked;
    Object.assign(view, { policies: asked, chosen: NO_QUESTION });
    draw();
    while (isWanted()) {
      const begun = Date.now();
      if (asked.isAsking || !document.hidden) {
        const { answer, fault } = await outcomeOf(isWanted, "policies", asked.port, ...asked.pages, ...asked.namespaces);
        Object.assign(asked, { matrix: answer, known: answer?.namespaces ?? asked.known, read: begun, fault, isAsking: false });
        draw();
      }
      await pause(Math.max(MATRIX_MS, 2 * (Date.now() - begun)));
    }
  },
  async choose(from, to) {
    const examined = examine("chosen", [from, to, view.policies.port]);
    document.querySelector("[aria-label=Reason]").scrollIntoView({ block: "nearest" });
    await examined;
  },
  async survey(changes) {
    const asked = Object.assign(view.talks, changes, { fault: "", isAsking: {} }).isAsking;
    const isWanted = () => view.talks.isAsking === asked;
    remember();
    draw();
    try {
      const drawing = await answerTo(isWanted, "workloads", view.talks.minutes, view.talks.namespace);
      if (isWanted()) Object.assign(view.talks, { drawing, read: Date.now(), focus: "", chosen: "" });
    } finally {
      if (isWanted()) view.talks.isAsking = false;
    }
    draw();
  },
  point(changes) {
    Object.assign(view.talks, changes);
    if ("open" in changes || "hasRoutine" in changes) remember();
    draw();
  },
  examine: (words) => examine("question", words),
  // Closes what was opened last.
  escape() {
    if (view.talks.chosen) view.talks.chosen = "";
    else if (view.chosen.words || view.question.words) Object.assign(view, { chosen: NO_QUESTION, question: NO_QUESTION });
    else view.talks.focus = "";
    draw();
  },
};

async function examine(place, words) {
  const asked = { ...NO_QUESTION, words, read: Date.now() };
  view[place] = asked;
  draw();
  Object.assign(asked, await outcomeOf(() => view[place] === asked, "why", ...words));
  draw();
}

// A reload keeps the choices of the map. A browser may refuse its storage.
function remember() {
  const { minutes, namespace, hasRoutine, open } = view.talks;
  try {
    sessionStorage.setItem("map", JSON.stringify({ minutes, namespace, hasRoutine, open: [...open] }));
  } catch {}
}

function remembered() {
  try {
    const kept = JSON.parse(sessionStorage.getItem("map"));
    return { ...kept, open: new Map(kept.open) };
  } catch {
    return {};
  }
}

// An event handler has no caller that could show its error.
const safe = Object.fromEntries(
  Object.entries(actions).map(([name, action]) => [
    name,
    async (...values) => {
      try {
        await action(...values);
      } catch (error) {
        if (!(error instanceof Refused || error instanceof Lost)) throw error;
        if (name === "survey") view.talks.fault = error.message;
        draw();
      }
    },
  ]),
);

function draw() {
  if (!view.live) return;
  document.getElementById("loading")?.remove();
  render(page(view, safe), document.body);
}

async function readPods() {
  const asked = view.selected;
  const pods = await ask("pods", asked);
  if (asked === view.selected) view.pods = pods;
  draw();
}

async function readFlows() {
  if (!view.live) return;
  const end = view.pastTime ?? view.live.time_s;
  const { rows, minutes } = await ask("flows", end - view.filter.minutes * 60, end);
  Object.assign(view, { rows, minutes });
  draw();
}

// Some answers take longer than one request may.
async function answerTo(isWanted, ...question) {
  let answer = null;
  while (answer === null && isWanted()) answer = await ask(...question);
  return answer;
}

async function outcomeOf(isWanted, ...question) {
  try {
    return { answer: await answerTo(isWanted, ...question), fault: "" };
  } catch (error) {
    return { answer: null, fault: error.message };
  }
}

const pause = (milliseconds) => new Promise((done) => setTimeout(done, milliseconds));

async function follow() {
  for (;;) {
    try {
      const before = countOf(view.live, view.selected);
      const { revision, ...parts } = await askWithin(STATE_PATIENCE_MS, "now", view.revision);
      if (view.live && view.live.build !== parts.build) return location.reload();
      // `kubectl weave web` has led the page to another pod, which counts its revisions anew.
      const isMoved = view.live?.run !== parts.run;
      if (isMoved && view.revision) {
        view.revision = 0;
        continue;
      }
      // The command has just begun, and no service has answered yet.
      if (revision === 0) continue;
      if (isMoved) Object.assign(view, { past: null, pastTime: null });
      if (isMoved && view.talks.fault) safe.survey({});
      if (isMoved || revision !== view.revision) view.heard = Date.now();
      view.revision = revision;
      view.live = { ...view.live, ...parts };
      view.lost = "";
      view.selected ||= view.live.nodes.find((node) => node.is_self)?.peer ?? "";
      if (view.selected && countOf(view.live, view.selected) !== before) readPods().catch(() => {});
    } catch (error) {
      view.lost = error instanceof Refused ? "another run of weave web has another address" : "";
      await pause(RETRY_MS);
    }
    draw();
  }
}

const countOf = (state, peer) => state?.nodes.find((node) => node.peer === peer)?.pods;

async function followFlows() {
  for (;;) {
    try {
      if (view.pastTime === null) await readFlows();
    } catch {
      // `follow` shows that the server is unreachable.
    }
    await pause(FLOWS_MS);
  }
}

narrow.addEventListener("change", () => {
  view.isNarrow = narrow.matches;
  draw();
});
addEventListener("keydown", ({ key }) => key === "Escape" && actions.escape());
// Ages grow, also while no answer comes.
setInterval(() => view.live && Date.now() - view.heard > 2 * RETRY_MS && draw(), TICK_MS);
safe.survey({});
follow();
followFlows();
