// Numbers and times as text.

const numbers = new Intl.NumberFormat("en");

export const count = (number) => numbers.format(number);

// An IPv6 range has more addresses than a number can show well.
export const addresses = (number) => (number < 1e9 ? count(number) : `2^${Math.round(Math.log2(number))}`);

export const counted = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;

export const percent = (part) => (part > 0 && part < 0.001 ? "<0.1 %" : `${(part * 100).toFixed(part < 0.1 ? 1 : 0)} %`);

export const clock = (seconds) => new Date(seconds * 1000).toLocaleTimeString("en-GB");

export const age = (seconds) =>
  seconds < 120 ? `${Math.max(0, Math.round(seconds))} s` : seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;

// Of a time of this browser.
export const secondsSince = (milliseconds) => (Date.now() - milliseconds) / 1000;

export const nameOf = (state, peer) => state.nodes.find((node) => node.peer === peer)?.name ?? peer;
