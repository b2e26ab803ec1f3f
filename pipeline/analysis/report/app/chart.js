// Draw curves and their confidence bands with uPlot. The legend below a chart toggles the lines.
import { createElement, formatNumber, isMissing } from "./dom.js";
import { getThemeColour } from "./theme.js";

const DEFAULT_HEIGHT_PX = 340;
const MIN_WIDTH_PX = 260;
const BAND_OPACITY_HEX = "29";
const MAX_BANDS = 3; // More bands than this hide each other and the lines.
const SVG_NAMESPACE = "http://www.w3.org/2000/svg";

/**
 * Draw a chart into `host`, replacing its content. The x axis is the fraction of pixels.
 *
 * Each line is {title, style, x, mean, low, high, dot, show}. `low` and `high` bound an optional band,
 * `dot` is the index of the highlighted step of a line that consists of steps, and `show: false` hides the line at first.
 * Screen readers read `description`. `onToggle(line, show)` is called when the reader switches a line.
 * Returns an object whose `moveDots(indices)` moves the dot of each line.
 */
export function drawChart(host, { lines, xLabel, yLabel, yRange, description, onToggle, height = DEFAULT_HEIGHT_PX }) {
  host.plot?.destroy();
  const data = uPlot.join(lines.map((line) => [line.x, line.mean, ...(line.low ? [line.high, line.low] : [])]));
  const { series, bands, seriesIndices } = buildSeries(lines);
  const dotIndices = lines.map((line) => line.dot ?? null);
  const shown = lines.map((line) => line.show ?? true);

  const drawDots = (plot) => {
    lines.forEach((line, i) => {
      const isHidden = plot.series[seriesIndices[i]].show === false;
      if (dotIndices[i] !== null && !isHidden) drawDot(plot, line, dotIndices[i]);
    });
  };
  // The values float above the chart, so that showing them moves nothing else.
  const readout = createElement("div", { class: "cursor" });
  const showValuesAtCursor = (plot) => {
    readout.replaceChildren();
    if (!(plot.cursor.left >= 0)) return;
    const hasSteps = dotIndices.some((index) => index !== null);
    const exact = plot.posToVal(plot.cursor.left, "x");
    const fraction = hasSteps ? exact : Number(exact.toFixed(2));
    const createRow = (line) => createElement("div", {}, createLineSample(line.style), line.title, createElement("output", {}, describePoint(line, fraction)));
    readout.append(hasSteps ? "" : `at ${fraction.toFixed(2)}`, ...lines.filter((_, i) => shown[i]).map(createRow));
    readout.classList.toggle("left", fraction > 0.5);
  };

  const legend = createElement("ul", { class: "legend", "aria-label": "lines" });
  const plotArea = createElement("div", { class: "plot", role: "img", "aria-label": description });
  host.replaceChildren(plotArea, legend);
  const options = {
    width: Math.max(MIN_WIDTH_PX, host.clientWidth),
    height,
    scales: { x: { time: false, range: [0, 1] }, y: { range: yRange } },
    axes: [buildAxis(xLabel), { ...buildAxis(yLabel), size: 44 }],
    series,
    bands,
    legend: { show: false },
    cursor: { y: false, points: { show: false }, drag: { x: false, y: false } },
    hooks: { draw: [drawDots], setCursor: [showValuesAtCursor] },
  };
  const plot = new uPlot(options, data, plotArea);
  host.plot = plot;
  plotArea.append(readout);
  const updateSeries = () => {
    const showsBands = shown.filter(Boolean).length <= MAX_BANDS;
    lines.forEach((line, i) => {
      const states = [shown[i], ...(line.low ? [shown[i] && showsBands, shown[i] && showsBands] : [])];
      states.forEach((show, offset) => plot.setSeries(seriesIndices[i] + offset, { show }));
    });
  };
  updateSeries();
  legend.append(...lines.map((line, i) => createLegendItem(line, shown[i], (show) => {
    shown[i] = show;
    updateSeries();
    onToggle?.(line, show);
  })));
  followHostWidth(host);
  return {
    moveDots(indices) {
      indices.forEach((index, i) => (dotIndices[i] = index));
      plot.redraw(false);
    },
  };
}

/** Return the height of the drawn line through some points at a fraction, or null outside them. */
function interpolate(x, y, fraction) {
  const index = x.findIndex((value) => value >= fraction);
  if (x[index] === fraction) return y[index];
  if (index < 1 || isMissing(y[index - 1]) || isMissing(y[index])) return null;
  const weight = (x[index] - fraction) / (x[index] - x[index - 1]);
  return weight * y[index - 1] + (1 - weight) * y[index];
}

/** Format a line's value at a fraction, with the interval of its band. Steps have no values between them. */
function describePoint({ x, mean, low, high, dot }, fraction) {
  if (!isMissing(dot)) {
    const distances = Array.from(x, (value) => Math.abs(value - fraction));
    const step = distances.indexOf(Math.min(...distances));
    return `${formatNumber(mean[step])} at step ${step}`;
  }
  const [value, lowValue, highValue] = [mean, low, high].map((y) => y && interpolate(x, y, fraction));
  return formatNumber(value) + (isMissing(lowValue) ? "" : ` [${formatNumber(lowValue)}, ${formatNumber(highValue)}]`);
}

/**
 * Return uPlot's series and bands, and the index of each line's series.
 * A band needs two invisible series for its edges, which follow the series of its line.
 */
function buildSeries(lines) {
  const series = [{}]; // The first series of uPlot is the x axis.
  const bands = [];
  const seriesIndices = [];
  for (const { title, style, low } of lines) {
    seriesIndices.push(series.length);
    series.push({ label: title, stroke: style.colour, width: 2, dash: style.dash, spanGaps: true, points: { show: false } });
    if (low) {
      const edge = { width: 0, spanGaps: true, points: { show: false } };
      bands.push({ series: [series.length, series.length + 1], fill: `${style.colour}${BAND_OPACITY_HEX}` });
      series.push({ ...edge }, { ...edge });
    }
  }
  return { series, bands, seriesIndices };
}

/** Return uPlot's options for a labelled axis in the colours of the current theme. */
function buildAxis(label) {
  return {
    label,
    labelSize: 22,
    labelFont: "13px system-ui",
    font: "12px system-ui",
    stroke: getThemeColour("quiet"),
    grid: { stroke: getThemeColour("grid"), width: 1 },
    ticks: { stroke: getThemeColour("grid"), width: 1 },
  };
}

/** Highlight a point of a line. An index beyond the end highlights the last point. */
function drawDot(plot, line, dotIndex) {
  const index = Math.min(dotIndex, line.x.length - 1);
  const left = plot.valToPos(line.x[index], "x", true);
  const top = plot.valToPos(line.mean[index], "y", true);
  const { ctx } = plot;
  ctx.save();
  ctx.beginPath();
  ctx.setLineDash([]); // The dash pattern of the line is still set.
  ctx.arc(left, top, 6 * devicePixelRatio, 0, 2 * Math.PI);
  ctx.fillStyle = line.style.colour;
  ctx.strokeStyle = getThemeColour("ground");
  ctx.lineWidth = 2 * devicePixelRatio;
  ctx.fill();
  ctx.stroke();
  ctx.restore();
}

/** Create a legend entry whose button calls `onToggle(show)`. */
function createLegendItem(line, isShown, onToggle) {
  const button = createElement("button", { type: "button", "aria-pressed": String(isShown) }, createLineSample(line.style), line.title);
  button.addEventListener("click", () => {
    const show = button.getAttribute("aria-pressed") !== "true";
    button.setAttribute("aria-pressed", String(show));
    onToggle(show);
  });
  return createElement("li", {}, button);
}

/** Create a short SVG line that shows a line style in the legend. */
function createLineSample({ colour, dash }) {
  const svg = document.createElementNS(SVG_NAMESPACE, "svg");
  const line = document.createElementNS(SVG_NAMESPACE, "line");
  const attributes = { x1: 0, x2: 26, y1: 5, y2: 5, stroke: colour, "stroke-width": 3, "stroke-dasharray": dash.join(" ") };
  for (const [name, value] of Object.entries(attributes)) line.setAttribute(name, value);
  svg.setAttribute("aria-hidden", "true");
  svg.append(line);
  return svg;
}

/** Resize the host's current plot whenever the width of the host changes. */
function followHostWidth(host) {
  if (host.resizeObserver) return;
  host.resizeObserver = new ResizeObserver(() => {
    if (!host.plot || !host.clientWidth) return;
    const width = Math.max(MIN_WIDTH_PX, host.clientWidth);
    if (Math.abs(host.plot.width - width) > 1) host.plot.setSize({ width, height: host.plot.height });
  });
  host.resizeObserver.observe(host);
}
