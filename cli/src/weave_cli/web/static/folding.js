// Chooses what the map of workloads shows: a closed group is one box, and has the arrows of its members.

import { counted } from "./words.js";

const PORTS_IN_LABEL = 2;
// No namespace has a space in its name.
const OUTSIDE = { outside: "outside servers", client: "outside clients" };
// A group outside with more members is closed at first.
const MOST_OUTSIDE = 8;
const MARKS = { blocked: "✕ ", excused: "○ ", unanswered: "? ", passed: "" };
const short = new Intl.NumberFormat("en", { notation: "compact" });

export const groupOf = (box) => box.namespace || OUTSIDE[box.kind];
export const fullName = (box) => (box.namespace ? `${box.namespace}/${box.name}` : box.name);

// `open` has the user's choice for a group. With a `focus`, only the arrows of that box are left.
export function folded({ drawing, hasRoutine, namespace, open, focus }) {
  const all = drawing.boxes.map((box, at) => ({ ...box, id: `box ${at}`, group: groupOf(box) }));
  const calls = drawing.arrows
    .map((arrow) => ({ ...arrow, from: all[arrow.source], to: all[arrow.destination], outcome: outcomeOf(arrow) }))
    .filter((arrow) => (hasRoutine || !arrow.is_routine) && (!focus || [arrow.from.id, arrow.to.id].includes(focus)));
  const used = new Set(calls.flatMap(({ from, to }) => [from, to]));
  const wanted = all.filter((box) => used.has(box) || (focus ? box.id === focus : box.namespace));
  const shownAs = new Map();
  for (const [group, members] of grouped(wanted, (box) => box.group)) {
    const isOpen = !group || focus || (open.get(group) ?? (members[0].namespace ? group === namespace : members.length <= MOST_OUTSIDE));
    const kind = members[0].namespace ? "pod" : members[0].kind;
    const size = counted(members.filter((box) => box.kind === kind).length, { pod: "workload", outside: "server", client: "client" }[kind]);
    const closed = { id: `group ${group}`, kind, name: group, members: size };
    for (const box of members) shownAs.set(box, isOpen ? box : closed);
  }
  const arrows = [...grouped(calls, ({ from, to, outcome }) => `${shownAs.get(from).id} ${shownAs.get(to).id} ${outcome}`)]
    .map(([id, same]) => ({ id, calls: same, from: shownAs.get(same[0].from), to: shownAs.get(same[0].to), outcome: same[0].outcome }))
    .filter(({ from, to, outcome }) => !(from === to && from.members && outcome === "passed"));
  return { boxes: [...new Set(shownAs.values())], arrows: arrows.map((arrow) => ({ ...arrow, lines: label(arrow) })) };
}

export function grouped(items, keyOf) {
  const groups = new Map(items.map((item) => [keyOf(item), []]));
  for (const item of items) groups.get(keyOf(item)).push(item);
  return groups;
}

function outcomeOf(arrow) {
  if (arrow.is_blocked) return arrow.is_excused ? "excused" : "blocked";
  return arrow.ports.some((port) => port.connections) ? "passed" : "unanswered";
}

function label({ from, to, calls, outcome }) {
  const all = calls.flatMap(({ ports }) => ports);
  const byPort = grouped(all, ({ port }) => port);
  const line = (name, ports) =>
    `${from === to ? "↻ " : ""}${MARKS[outcome]}${name} (${short.format(ports.reduce((sum, port) => sum + (port.connections || port.blocked || port.unanswered), 0))})${ports.some((port) => port.is_partial) ? " some" : ""}`;
  if (calls.some((call) => call.more_ports)) return [line(`over ${byPort.size} ports`, all)];
  return byPort.size > PORTS_IN_LABEL ? [line(`${byPort.size} ports`, all)] : [...byPort].map(([name, ports]) => line(name, ports));
}
