// Small charts in SVG whose axes run from 0 to 1. They scale with the page, and they print.

const SIDE = 200;
const MARGIN = 36;
const TICKS = [0, 0.5, 1];

/** Create an SVG element. Text is never interpreted as markup. */
function createShape(tag, attributes, ...children) {
  const shape = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) shape.setAttribute(name, value);
  shape.append(...children);
  return shape;
}

/** Draw a curve of [x, y] points. `hasDiagonal` adds the line that a reader compares it with. */
export function drawCurve(points, { title, xTitle, yTitle, hasDiagonal, hasDots }) {
  const toX = (x) => MARGIN + SIDE * x;
  const toY = (y) => 8 + SIDE * (1 - y);
  const write = (text, x, y, attributes = {}) => createShape("text", { x, y, "text-anchor": "middle", ...attributes }, text);
  return createShape(
    "svg",
    { viewBox: `0 0 ${MARGIN + SIDE + 8} ${SIDE + MARGIN + 8}`, role: "img", "aria-label": title },
    createShape("rect", { class: "frame", x: toX(0), y: toY(1), width: SIDE, height: SIDE }),
    ...(hasDiagonal ? [createShape("line", { class: "diagonal", x1: toX(0), y1: toY(0), x2: toX(1), y2: toY(1) })] : []),
    createShape("polyline", { points: points.map(([x, y]) => `${toX(x)},${toY(y)}`).join(" ") }),
    ...(hasDots ? points.map(([x, y]) => createShape("circle", { cx: toX(x), cy: toY(y), r: 2.5 })) : []),
    ...TICKS.flatMap((tick) => [write(tick, toX(tick), toY(0) + 13), write(tick, MARGIN - 11, toY(tick) + 4)]),
    write(xTitle, toX(0.5), toY(0) + 29),
    write(yTitle, -toY(0.5), 10, { transform: "rotate(-90)" }),
  );
}

/** Draw a value from 0 to 1 as a dot on the line of its confidence interval. */
export function drawInterval(value, low, high) {
  const toPercent = (x) => `${2 + 96 * x}%`;
  return createShape(
    "svg",
    { class: "interval", "aria-hidden": "true" },
    createShape("line", { class: "diagonal", x1: toPercent(0), x2: toPercent(1), y1: 8, y2: 8 }),
    createShape("line", { class: "range", x1: toPercent(low), x2: toPercent(high), y1: 8, y2: 8 }),
    createShape("circle", { cx: toPercent(value), cy: 8, r: 4.5 }),
  );
}
