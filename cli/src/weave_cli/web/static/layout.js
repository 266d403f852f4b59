// Places the boxes and arrows of the map of workloads.

import { Graph, layout } from "./dagre.js";

export const LINE = 15;
const LETTER = 7.4;
const BOX_HEIGHT = 28;

// Each box has a `text`, and each arrow the `lines` of its label. Returns them with their places.
export function placed(boxes, all) {
  // An arrow from a box to itself is only a label on top of the box.
  const arrows = all.filter(({ from, to }) => from !== to);
  const loops = (box) => all.filter(({ from, to }) => from === box && to === box);
  const above = (listed) => listed.reduce((sum, arrow) => sum + sizeOf(arrow).height, 0);
  const sizes = new Map(boxes.map((box) => [box, {
    width: Math.max(Math.max(box.text.length, 6) * LETTER + 20, ...loops(box).map((arrow) => sizeOf(arrow).width)),
    height: BOX_HEIGHT + above(loops(box)),
  }]));
  const first = laidOut(sizes, arrows, () => 1);
  // Addresses outside belong at the edge. The first layout tells how far away that is.
  const inside = boxes.filter((box) => !isAtEdge(box));
  const columns = [...new Set(inside.map((box) => Math.round(first.node(box.id).x)))].sort((one, other) => one - other);
  const column = (box) => columns.indexOf(Math.round(first.node(box.id).x));
  const length = ({ from, to }) => {
    if (isAtEdge(from) === isAtEdge(to)) return 1;
    return isAtEdge(to) ? columns.length - column(from) : column(to) + 1;
  };
  const graph = boxes.some(isAtEdge) ? laidOut(sizes, arrows, length) : first;
  const loopOf = (arrow) => {
    const { x, y, height } = graph.node(arrow.from.id);
    const former = loops(arrow.from).slice(0, loops(arrow.from).indexOf(arrow));
    return { ...sizeOf(arrow), x, y: y - height / 2 + above(former) + sizeOf(arrow).height / 2 };
  };
  return {
    width: graph.graph().width,
    height: graph.graph().height,
    groups: [...new Set(boxes.map(groupOf).filter(Boolean))].map((name) => ({ ...graph.node(`group ${name}`), name: name.trim() })),
    boxes: boxes.map((box) => ({ ...graph.node(box.id), ...box, y: graph.node(box.id).y + above(loops(box)) / 2, height: BOX_HEIGHT })),
    arrows: all.map((arrow) => ({ ...(graph.edge(arrow.from.id, arrow.to.id, arrow.id) ?? loopOf(arrow)), ...arrow })),
  };
}

const isAtEdge = (box) => box.kind === "outside" || box.kind === "client";

// No namespace has a space in its name.
const groupOf = (box) => ({ pod: box.namespace, outside: "outside ", client: "clients outside" })[box.kind];

const sizeOf = ({ lines }) => ({ width: Math.max(...lines.map((line) => line.length)) * (LETTER - 0.8), height: lines.length * LINE });

function laidOut(sizes, arrows, length) {
  const graph = new Graph({ compound: true, multigraph: true });
  graph.setGraph({ rankdir: "LR", acyclicer: "greedy", nodesep: 14, edgesep: 10, ranksep: 22, marginx: 12, marginy: 26 });
  for (const [box, size] of sizes) {
    graph.setNode(box.id, { ...size });
    if (!groupOf(box)) continue;
    graph.setNode(`group ${groupOf(box)}`, {});
    graph.setParent(box.id, `group ${groupOf(box)}`);
  }
  for (const arrow of arrows) {
    // Where arrows form a circle, a blocked one goes backwards.
    const label = { ...sizeOf(arrow), labelpos: "c", weight: arrow.is_blocked ? 1 : 10, minlen: length(arrow) };
    graph.setEdge(arrow.from.id, arrow.to.id, label, arrow.id);
  }
  layout(graph);
  return graph;
}
