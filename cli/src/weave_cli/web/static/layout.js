// Places the boxes and arrows of the map of workloads. Each place is the middle of its part.

import { Graph, layout } from "./dagre.js";
import { READABLE } from "./camera.js";
import { grouped } from "./folding.js";

export const LINE = 16;
const BOX_HEIGHT = 28;
// With more arrows, layers take seconds and are many screens high.
const MOST_LAYERED = 90;
// Layers show more than rows do, so they are worth some zooming to a user who has opened a box.
const WORTH_ZOOMING = 0.5;
const GAP = 42;
const ruler = document.createElement("canvas").getContext("2d");

// Each box has a `name`, and each arrow the `lines` of its label. `room` is the size of the picture.
export function placed(unsized, all, room) {
  // An arrow from a box to itself is only a label on top of the box.
  const loops = grouped(all.filter(({ from, to }) => from === to), ({ from }) => from.id);
  const boxes = unsized.map((box) => sized(box, loops.get(box.id) ?? []));
  const arrows = all.filter(({ from, to }) => from !== to);
  const isOpened = boxes.some((box) => box.namespace);
  const { width, height, places } = layers(boxes, arrows, room, isOpened ? WORTH_ZOOMING : READABLE) ?? tiles(boxes, arrows, room);
  const own = boxes.map((box) => {
    const { x, y } = places.get(box.id);
    let top = y - box.height / 2;
    for (const loop of loops.get(box.id) ?? []) {
      places.set(loop.id, { ...sizeOf(loop), x, y: top + sizeOf(loop).height / 2 - 2 });
      top += sizeOf(loop).height;
    }
    return { ...box, x, y: top + box.ownHeight / 2, height: box.ownHeight };
  });
  const groups = [...new Set(boxes.map((box) => box.group).filter(Boolean))].map((name) => {
    const { x, y, ...size } = places.get(`group ${name}`);
    const title = { width: titleWidth(name), height: 22 };
    return { ...size, x, y, name, id: `group ${name}`, title: { ...title, x: x - size.width / 2 + title.width / 2 + 6, y: y - size.height / 2 } };
  });
  const byId = new Map(own.map((box) => [box.id, box]));
  const taken = [...places.values()].filter((place) => !place.isGroup).concat(groups.map((group) => group.title));
  const lineOf = (arrow) => {
    const [from, to, place] = [byId.get(arrow.from.id), byId.get(arrow.to.id), places.get(arrow.id)];
    if (place) return { ...place, path: place.points && winding(from, place.points.slice(1, -1), to) };
    return direct(arrow, from, to, taken, groups.filter(({ name }) => name !== from.group && name !== to.group));
  };
  return { width, height, groups, boxes: own, arrows: all.map((arrow) => ({ ...lineOf(arrow), ...arrow })) };
}

// The fonts are those of style.css.
function widthOf(text, font) {
  ruler.font = `${font} system-ui, sans-serif`;
  return ruler.measureText(text).width;
}

const titleWidth = (name) => widthOf(`− ${name}`, "700 14px") + 16;
const sizeOf = ({ lines }) => ({ width: Math.max(...lines.map((line) => widthOf(line, "700 12px"))) + 4, height: lines.length * LINE });
const isAtEdge = (box) => box.kind === "outside" || box.kind === "client";

function sized(box, loops) {
  const ownHeight = BOX_HEIGHT + (box.members ? LINE : 0);
  const texts = box.members ? [titleWidth(box.name), widthOf(box.members, "12px")] : [widthOf(box.name, "14px")];
  // The first member of a group may be all that is below its title.
  const width = Math.max(Math.max(...texts) + 20, box.group ? titleWidth(box.group) - 20 : 0, ...loops.map((loop) => sizeOf(loop).width));
  return { ...box, ownHeight, width, height: loops.reduce((sum, loop) => sum + sizeOf(loop).height, ownHeight) };
}

// Callers are left of their servers. null: this would be smaller in the room than the scale `least`.
function layers(boxes, arrows, room, least) {
  if (arrows.length > MOST_LAYERED) return null;
  const first = laidOut(boxes, arrows, () => 1);
  // Addresses outside belong at the edge. The first layout tells how far away that is.
  const inside = boxes.filter((box) => !isAtEdge(box));
  const columns = [...new Set(inside.map((box) => Math.round(first.node(box.id).x)))].sort((one, other) => one - other);
  const column = (box) => columns.indexOf(Math.round(first.node(box.id).x));
  const length = ({ from, to }) => {
    if (isAtEdge(from) === isAtEdge(to)) return 1;
    return isAtEdge(to) ? columns.length - column(from) : column(to) + 1;
  };
  const fits = (graph) => Math.min(room.width / graph.graph().width, room.height / graph.graph().height) >= least;
  const graph = [boxes.some(isAtEdge) ? laidOut(boxes, arrows, length) : first, first].find(fits);
  if (!graph) return null;
  const places = new Map([...graph.nodes().map((id) => [id, graph.node(id)]), ...graph.edges().map((edge) => [edge.name, graph.edge(edge)])]);
  return { width: graph.graph().width, height: graph.graph().height, places };
}

function laidOut(boxes, arrows, length) {
  const graph = new Graph({ compound: true, multigraph: true });
  graph.setGraph({ rankdir: "LR", acyclicer: "greedy", nodesep: 16, edgesep: 12, ranksep: 38, marginx: 14, marginy: 22 });
  for (const { id, group, width, height } of boxes) {
    graph.setNode(id, { width, height });
    if (!group) continue;
    graph.setNode(`group ${group}`, { isGroup: true });
    graph.setParent(id, `group ${group}`);
  }
  for (const arrow of arrows) {
    // Where arrows form a circle, a blocked one goes backwards.
    const label = { ...sizeOf(arrow), labelpos: "c", weight: arrow.outcome === "passed" ? 10 : 1, minlen: length(arrow) };
    graph.setEdge(arrow.from.id, arrow.to.id, label, arrow.id);
  }
  layout(graph);
  return graph;
}

// For a large map: boxes and open groups in rows, and layers only within a group.
function tiles(boxes, arrows, room) {
  const alone = ({ id, width, height }) => ({ width, height, places: new Map([[id, { x: width / 2, y: height / 2, width, height }]]) });
  const rank = (box) => ({ client: 0, pod: 2, service: 2, outside: 3 })[box.kind] ?? 1;
  const order = (box) => `${rank(box)} ${box.group ?? box.name} ${box.name}`;
  const sorted = [...boxes].sort((one, other) => order(one).localeCompare(order(other), "en", { numeric: true }));
  const parts = [...grouped(sorted, (box) => box.group ?? box)].map(([group, members]) => {
    if (!members[0].group) return alone(group);
    const within = arrows.filter(({ from, to }) => from.group === group && to.group === group);
    const part = (within.length && layers(members.map((box) => ({ ...box, group: null })), within, room, READABLE)) || rows(members.map(alone), room);
    part.places.set(`group ${group}`, { x: part.width / 2, y: part.height / 2, width: part.width, height: part.height, isGroup: true });
    return part;
  });
  return rows(parts, room);
}

// Tries several lengths of a row, and takes the one that fills the room best.
function rows(parts, room) {
  const least = Math.sqrt((parts.reduce((sum, part) => sum + (part.width + GAP) * (part.height + GAP), 0) * room.width) / room.height);
  const excess = ({ width, height }) => Math.max(width / room.width, height / room.height);
  const [best] = [0.8, 0.9, 1, 1.1, 1.2, 1.4, 1.6].map((factor) => wrapped(parts, least * factor)).sort((one, other) => excess(one) - excess(other));
  const places = parts.flatMap((part, at) => {
    const moved = (point) => ({ ...point, x: point.x + best.corners[at].x, y: point.y + best.corners[at].y });
    return [...part.places].map(([id, place]) => [id, { ...moved(place), points: place.points?.map(moved) }]);
  });
  return { width: best.width, height: best.height, places: new Map(places) };
}

function wrapped(parts, longest) {
  let [x, y, width, height] = [0, 0, 0, 0];
  const corners = parts.map((part) => {
    if (x && x + part.width > longest) [x, y] = [0, height];
    const corner = { x: x + GAP / 2, y: y + GAP / 2 };
    x += part.width + GAP;
    [width, height] = [Math.max(width, x), Math.max(height, y + part.height + GAP)];
    return corner;
  });
  return { width, height, corners };
}

// From the side of one box through each point to the side of the other.
function winding(from, points, to) {
  const side = (box, near) => ({ x: box.x + (Math.sign(near.x - box.x) * box.width) / 2, y: box.y + Math.tanh((near.y - box.y) / 90) * (box.height / 2 - 4) });
  const all = [side(from, points[0]), ...points, side(to, points.at(-1))];
  const bends = all.slice(1).map(({ x, y }, at) => `C${(all[at].x + x) / 2} ${all[at].y} ${(all[at].x + x) / 2} ${y} ${x} ${y}`);
  return `M${all[0].x} ${all[0].y} ${bends.join(" ")}`;
}

// An arrow between rows passes behind other boxes. Only a blocked one has a label, at a free place.
function direct(arrow, from, to, taken, foreign) {
  // Arrows between the same boxes bend differently.
  const bend = { passed: 14, unanswered: 30, blocked: 70, excused: 110 }[arrow.outcome] / Math.hypot(to.x - from.x, to.y - from.y);
  const middle = { x: (from.x + to.x) / 2 - (to.y - from.y) * bend, y: (from.y + to.y) / 2 + (to.x - from.x) * bend };
  const points = [border(from, middle), middle, border(to, middle)];
  const path = `M${points[0].x} ${points[0].y} Q${middle.x} ${middle.y} ${points[2].x} ${points[2].y}`;
  if (!arrow.calls[0].is_blocked) return { path };
  const along = (part, axis) => (1 - part) ** 2 * points[0][axis] + 2 * part * (1 - part) * middle[axis] + part ** 2 * points[2][axis];
  const tried = Array.from({ length: 49 }, (_, at) => 0.5 + (at % 2 ? 1 : -1) * at * 0.01).map((part) => ({ ...sizeOf(arrow), x: along(part, "x"), y: along(part, "y") }));
  const freeOf = (others) => (one) => others.every((other) => Math.abs(one.x - other.x) * 2 > one.width + other.width || Math.abs(one.y - other.y) * 2 > one.height + other.height);
  taken.push(tried.find(freeOf([...taken, ...foreign])) ?? tried.find(freeOf(taken)) ?? tried[0]);
  return { ...taken.at(-1), path };
}

function border({ x, y, width, height }, towards) {
  const part = Math.min(width / 2 / Math.abs(towards.x - x), height / 2 / Math.abs(towards.y - y));
  return { x: x + (towards.x - x) * part, y: y + (towards.y - y) * part };
}
