// Pans and zooms the map of workloads. It changes only the viewBox, so nothing is drawn again.

const LARGEST_FIT = 1.2;
const LARGEST_SCALE = 3;
const STEP = 1.4;
const KEY_PX = 80;
// A click may move the pointer this far.
const SLACK_PX = 4;
const WAYS = { ArrowLeft: [1, 0], ArrowRight: [-1, 0], ArrowUp: [0, 1], ArrowDown: [0, -1] };
// Below this scale, text is hard to read.
export const READABLE = 0.75;

let whole = null;
let grip = null;

const picture = () => document.querySelector(".talks svg");
const scale = () => picture().getScreenCTM().a;
const view = () => picture().viewBox.baseVal;
const fitting = ({ width, height }, room = picture().getBoundingClientRect()) => Math.min(LARGEST_FIT, room.width / width, room.height / height);
const look = (x, y, width, height) => picture().setAttribute("viewBox", `${x} ${y} ${width} ${height}`);

// Shows a new map. If all of it would be too small to read, it shows `part`, or what is around `middle`.
export function begin({ width, height }, part, middle) {
  whole = { x: width / 2, y: height / 2, width, height };
  if (fitting(whole) >= READABLE || !(part || middle)) return fit();
  if (part) return fit({ ...part, width: part.width + 40, height: part.height + 60 });
  const room = picture().getBoundingClientRect();
  const [wide, high] = [room.width / READABLE, room.height / READABLE];
  const inside = (at, size, all) => (size > all ? all / 2 : Math.min(Math.max(at, size / 2), all - size / 2));
  fit({ x: inside(middle.x, wide, width), y: inside(middle.y, high, height), width: wide, height: high });
}

export function fit(area = whole) {
  const room = picture().getBoundingClientRect();
  const [width, height] = [Math.max(area.width, room.width / LARGEST_FIT), Math.max(area.height, room.height / LARGEST_FIT)];
  look(area.x - width / 2, area.y - height / 2, width, height);
}

// `around` is the point that stays in its place.
function zoom(factor, around) {
  const wanted = Math.min(scale() * factor, LARGEST_SCALE);
  if (wanted <= fitting(whole)) return fit();
  const { x, y, width, height } = view();
  const fixed = around ?? { x: x + width / 2, y: y + height / 2 };
  const part = scale() / wanted;
  look(fixed.x + (x - fixed.x) * part, fixed.y + (y - fixed.y) * part, width * part, height * part);
}

export const zoomIn = () => zoom(STEP);
export const zoomOut = () => zoom(1 / STEP);

function pan(right, down) {
  const { x, y, width, height } = view();
  look(x - right / scale(), y - down / scale(), width, height);
}

export function onWheel(event) {
  const isDown = event.deltaY > 0;
  // With the whole map in view, the wheel scrolls the page, and also scrolls it back.
  if (scale() < fitting(whole) * 1.01 && (isDown || scrollY > 0) && !event.ctrlKey) return;
  event.preventDefault();
  const around = new DOMPoint(event.clientX, event.clientY).matrixTransform(picture().getScreenCTM().inverse());
  zoom(STEP ** ((isDown ? -1 : 1) * Math.min(1, Math.abs(event.deltaY) / 100)), around);
}

export function onPointer(event) {
  const isDragging = picture().hasPointerCapture(event.pointerId);
  if (event.type === "pointerdown" || event.buttons !== 1) grip = event.buttons === 1 ? event : null;
  if (!grip) return;
  const [right, down] = [event.clientX - grip.clientX, event.clientY - grip.clientY];
  if (!isDragging && Math.hypot(right, down) <= SLACK_PX) return;
  // Then the end of the drag is no click on a box.
  picture().setPointerCapture(event.pointerId);
  pan(right, down);
  grip = event;
}

export function onKey(event) {
  const move = WAYS[event.key] ? () => pan(...WAYS[event.key].map((way) => way * KEY_PX)) : { "+": zoomIn, "=": zoomIn, "-": zoomOut, 0: fit }[event.key];
  if (!move || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  move();
}

// Brings what the keyboard has reached into view.
export function onFocus({ target }) {
  const [part, room] = [target, picture()].map((each) => each.getBoundingClientRect());
  const beyond = (low, high) => Math.max(0, room[low] + SLACK_PX - part[low]) + Math.min(0, room[high] - SLACK_PX - part[high]);
  if (target !== picture() && target.matches(":focus-visible")) pan(beyond("left", "right"), beyond("top", "bottom"));
}
