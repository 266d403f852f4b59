// The condition of a node as this node sees it: `word` for people, `kind` for colours.

// What the last answer of this service has said may be wrong by now.
export const isOld = (state, service) => state.isLost || state.silent.includes(service);

export function conditions(state) {
  const paths = new Map(state.paths.map((path) => [path.peer, path]));
  const narrow = new Set(state.limits.flatMap((limit) => [limit.source, limit.destination]));
  const names = new Set(state.nodes.map((node) => node.name));
  const own = state.nodes.find((node) => node.is_self)?.name;
  // Any other part is a service of this node.
  const troubled = new Set(state.problems.filter(({ part }) => part !== "mesh").map(({ part }) => (names.has(part) ? part : own)));
  return new Map(state.nodes.map((node) => {
    const isUnknown = node.is_self ? state.isLost : isOld(state, "gossip") || (node.is_reachable && isOld(state, "router"));
    if (isUnknown) return [node.peer, { kind: "unknown", word: "unknown, because the data is stale" }];
    const found = condition(node, paths.get(node.peer), narrow);
    const isTroubled = found.kind === "good" && troubled.has(node.name);
    return [node.peer, isTroubled ? { kind: "fair", word: `${found.word}, with a problem` } : found];
  }));
}

function condition(node, path, narrow) {
  if (!node.is_reachable) return { kind: "bad", word: "unreachable" };
  if (node.is_self) return { kind: "good", word: "this node" };
  if (path?.state === "failed") return { kind: "bad", word: "no path for pods" };
  if (path?.kind === "relay" && !path.is_nat_relay) return { kind: "fair", word: "only through a relay" };
  if (path?.fault) return { kind: "fair", word: path.fault };
  if (narrow.has(node.peer)) return { kind: "fair", word: "a path to another node is disturbed" };
  return { kind: "good", word: path?.is_nat_relay ? "reachable through a relay, due to NAT" : "reachable" };
}
