// Follows the cluster and draws the page after each change.

import { render } from "./lit-html.js";
import { MINUTES } from "./flows.js";
import { page } from "./page.js";
import { Lost, Refused, ask } from "./server.js";

const RETRY_MS = 1000;
const FLOWS_MS = 2000;

// Of a question about policies.
const NO_ANSWER = { matrix: null, chosen: null, why: "", fault: "", isAsking: false };
const NO_QUESTION = { port: 80, namespaces: [], known: [] };
// Also in style.css.
const narrow = matchMedia("(max-width: 40rem)");

const view = {
  revision: 0,
  live: null,
  // The state at the chosen time. null: the current one.
  past: null,
  pastTime: null,
  lost: "",
  selected: "",
  pods: [],
  rows: [],
  minutes: [],
  finding: { text: "", found: null },
  filter: { minutes: MINUTES[0], blocked: false, text: "", namespaces: new Set() },
  policies: { ...NO_ANSWER, ...NO_QUESTION },
  talks: { minutes: 60, namespace: "", hasRoutine: false, drawing: null, open: new Map(), focus: "", chosen: "", touched: "", fault: "", isAsking: false },
  question: { words: null, why: "" },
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
    const state = time === null ? null : await ask("at", time);
    // The slider may have moved on.
    if (view.pastTime === time) view.past = state;
    await readFlows();
  },
  async filter(changes) {
    view.filter = { ...view.filter, ...changes };
    draw();
    if ("minutes" in changes) await readFlows();
  },
  async compare(port, namespaces) {
    const asked = { ...view.policies, ...NO_ANSWER, port, namespaces, isAsking: true };
    view.policies = asked;
    draw();
    try {
      asked.matrix = await answerTo(() => view.policies === asked, "policies", port, ...namespaces);
      asked.known = asked.matrix?.namespaces ?? asked.known;
    } finally {
      asked.isAsking = false;
    }
    draw();
  },
  async choose(chosen) {
    const asked = { ...view.policies, chosen, why: "", fault: "" };
    view.policies = asked;
    draw();
    document.querySelector(".answer").scrollIntoView({ block: "nearest" });
    asked.why = await answerTo(() => view.policies === asked, "why", chosen.from.example, chosen.to.example, asked.port);
    draw();
  },
  async survey(changes) {
    const asked = Object.assign(view.talks, changes, { fault: "", isAsking: {} }).isAsking;
    const isWanted = () => view.talks.isAsking === asked;
    draw();
    try {
      const drawing = await answerTo(isWanted, "workloads", view.talks.minutes, view.talks.namespace);
      if (isWanted()) Object.assign(view.talks, { drawing, focus: "", chosen: "" });
    } finally {
      if (isWanted()) view.talks.isAsking = false;
    }
    draw();
  },
  point(changes) {
    Object.assign(view.talks, changes);
    draw();
  },
  async examine(words) {
    const asked = { words, why: "" };
    view.question = asked;
    draw();
    asked.why = await answerTo(() => view.question === asked, "why", ...words);
    draw();
  },
};

// An event handler has no caller that could show its error.
const safe = Object.fromEntries(
  Object.entries(actions).map(([name, action]) => [
    name,
    async (...values) => {
      try {
        await action(...values);
      } catch (error) {
        if (!(error instanceof Refused || error instanceof Lost)) throw error;
        if (name === "compare" || name === "choose") view.policies.fault = error.message;
        if (name === "survey") view.talks.fault = error.message;
        if (name === "examine") view.question.why = error.message;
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

const pause = (milliseconds) => new Promise((done) => setTimeout(done, milliseconds));

async function follow() {
  for (;;) {
    try {
      const before = countOf(view.live, view.selected);
      const { revision, ...parts } = await ask("now", view.revision);
      // The command has just begun, and no service has answered yet.
      if (revision === 0) continue;
      if (!view.live) safe.survey({});
      view.revision = revision;
      view.live = { ...view.live, ...parts };
      view.lost = "";
      view.selected ||= view.live.nodes.find((node) => node.is_self)?.peer ?? "";
      if (view.selected && countOf(view.live, view.selected) !== before) await readPods();
    } catch (error) {
      view.lost = error instanceof Refused ? "Another run of weave web has another address." : "weave web does not answer.";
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
follow();
followFlows();
