// Replay two orders of an image side by side, player by player, while dots move along their curves.
import { drawChart } from "./chart.js";
import { QUANTITY_NAMES, getYRange } from "./curves.js";
import { decodeCurve, pageData } from "./data.js";
import { createCanvas, createElement, createSelect, formatNumber, keepFocus, removeDuplicates, toOptions } from "./dom.js";
import { paintCoalition } from "./paint.js";
import { isSameMethod } from "./scores.js";
import { getColour, getDisplayName, toMethodOptions } from "./styles.js";

const STEP_INTERVAL_MS = 350;
const CHART_HEIGHT_PX = 260;
const SIDES = ["left", "right"];
const SIDE_LABELS = { left: "order of", right: "compared with" };

// The {button, timer} of the replay that is playing. At most one replay plays at a time.
let playback = null;

/** Return the items that have an order to replay. `replay` holds that of a metric, whose curve may be missing. */
export const listReplayable = (view) => view.items.filter((item) => item.fraction || item.replay).map((item) => ({ ...item, ...item.replay }));

/**
 * Create the replay of a view's items, which come from `listReplayable`.
 *
 * If `address` is not null, the replay reads its state from `address.query` and passes it to `address.saveState`:
 * `a` and `b` are the two methods, `c` is the column, `o` its objective, `q` the quantity and `k` the step.
 */
export function createReplay(view, items, address) {
  const host = createElement("div", { class: "replayed" });
  const columns = removeDuplicates(items.map(getColumn));
  const state = readState(address?.query ?? new URLSearchParams(), items);
  const saveState = () => {
    const { left, right, column, objective, quantity, step } = state;
    address?.saveState({ a: left, b: right, c: column, o: objective, q: quantity, k: step });
  };
  const setState = (name, value) => {
    state[name] = value;
    if (name === "column") state.step = null;
    keepFocus(host, render);
  };
  const render = () => {
    stopPlayback();
    const goToStep = renderReplay(host, view, items, state, { columns, setState, saveState });
    if (address) host.moveBy = (steps) => goToStep(state.step + steps);
  };
  render();
  const onThemeChange = () => (host.isConnected ? render() : document.removeEventListener("theme", onThemeChange));
  document.addEventListener("theme", onThemeChange);
  return host;
}

/** Return the heading under which an item's curve can be compared with others. */
const getColumn = (item) => item.column || item.objective;

/** Read the initial state from a URL query. Missing methods and a missing step are null. */
function readState(query, items) {
  const left = query.get("a") ?? query.get("method");
  const preferences = [
    (item) => getColumn(item) === query.get("c"),
    (item) => isSameMethod(item.title, left),
    (item) => item.objective === query.get("o"),
    (item) => item.title === left,
  ];
  const [first] = preferences.reduce((candidates, isPreferred) => (candidates.some(isPreferred) ? candidates.filter(isPreferred) : candidates), items);
  return {
    column: getColumn(first),
    quantity: query.get("q") ?? "probability",
    left,
    right: query.get("b"),
    step: query.get("k"),
  };
}

/** Return the items of the left and the right side. The table's first methods replace unavailable ones. */
function chooseItems(items, state) {
  const listed = pageData.columns.find((column) => column.name === state.column)?.methods ?? [];
  const rank = (item) => [...listed, item.title].indexOf(item.title);
  const bestFirst = [...items].sort((a, b) => rank(a) - rank(b));
  // The same method has another title under another metric, and in another cell.
  const findItem = (title) => items.find((item) => item.title === title) ?? items.find((item) => getDisplayName(item.title) === getDisplayName(title));
  const left = findItem(state.left) ?? bestFirst[0];
  const right = findItem(state.right) ?? bestFirst.find((item) => item.title !== left.title) ?? bestFirst[0];
  return [left, right];
}

/** Fill `host` for the current state, and return a function that moves the replay to a step. */
function renderReplay(host, view, allItems, state, { columns, setState, saveState }) {
  const columnItems = allItems.filter((item) => getColumn(item) === state.column);
  // Several cells of a sweep may hold the same measurement of a method, which has one name.
  const availableItems = columnItems.filter((item) => item === columnItems.find((other) => getDisplayName(other.title) === getDisplayName(item.title)));
  state.objective = availableItems[0].objective;
  const items = chooseItems(availableItems, state);
  const curves = items.map(decodeCurve);
  const lastSteps = curves.map((curve, i) => (curve ? curve.fraction.length - 1 : items[i].n));
  const lastStep = Math.max(...lastSteps);
  const quantities = Object.keys(QUANTITY_NAMES).filter((name) => curves.some(Boolean) && curves.every((curve) => !curve || curve[name]));
  [state.left, state.right] = items.map((item) => item.title);
  // The replay starts at the flip of the left method, unless another step was requested.
  const firstStep = Math.round(state.step ?? (curves[0] ? items[0].flip : Math.ceil(lastStep / 4))) || 0;
  state.step = Math.max(0, Math.min(firstStep, lastStep));
  if (quantities.length && !quantities.includes(state.quantity)) [state.quantity] = quantities;

  const createControl = (label, name, options) => createSelect(label, options, state[name], (value) => setState(name, value));
  const methodOptions = toMethodOptions(availableItems.map((item) => item.title));
  const canvases = items.map((item) => createCanvas({ "data-canvas": item.title }));
  const captions = items.map(() => createElement("p", {}));
  const panels = SIDES.map((side, i) => createElement("div", {}, createControl(SIDE_LABELS[side], side, methodOptions), canvases[i], captions[i]));
  const slider = createElement("input", { type: "range", min: 0, max: lastStep, value: state.step, step: 1, "aria-label": "step along the order" });
  const playButton = createElement("button", { type: "button" }, "Play");
  const status = createElement("p", { class: "quiet", role: "status" });
  const chartHost = createElement("div", {});
  host.replaceChildren(
    createElement(
      "form",
      { class: "controls", "aria-label": "replay settings" },
      ...(columns.length > 1 ? [createControl("curve", "column", toOptions(columns))] : []),
      ...(quantities.length > 1 ? [createControl("quantity", "quantity", quantities.map((name) => [name, QUANTITY_NAMES[name]]))] : []),
    ),
    createElement("div", { class: "stage" }, ...panels),
    createElement("div", { class: "player" }, playButton, slider),
    status,
    chartHost,
  );
  const chart = curves.some(Boolean) ? drawReplayChart(chartHost, items, curves, state) : null;
  const note = curves.every(Boolean) ? "" : " An estimated curve lacks the output of most steps. Run with curve_points=null to get it.";

  const goToStep = (step) => {
    state.step = Math.max(0, Math.min(lastStep, step));
    slider.value = state.step;
    slider.setAttribute("aria-valuetext", `${state.step} of ${lastStep}`);
    const steps = lastSteps.map((last) => Math.min(state.step, last));
    items.forEach((item, i) => {
      captions[i].textContent = describeStep(view, item, curves[i], steps[i]);
      canvases[i].setAttribute("aria-label", `${getDisplayName(item.title)}: ${captions[i].textContent}`);
      canvases[i].dataset.k = steps[i];
      paintCoalition(canvases[i], view, item, steps[i]);
    });
    status.textContent = `Step ${state.step} of ${lastStep} for ${state.column}. The arrow keys move the slider.${note}`;
    chart?.moveDots(steps.filter((_, i) => curves[i]));
    saveState();
  };
  slider.addEventListener("input", () => goToStep(Number(slider.value)));
  playButton.addEventListener("click", () => togglePlayback(playButton, () => {
    goToStep(state.step >= lastStep ? 0 : state.step + 1);
    return state.step < lastStep;
  }));
  goToStep(state.step);
  return goToStep;
}

/** Draw the curves of the two replayed items. The curve of the right item is dashed. */
function drawReplayChart(host, items, curves, { left, right, objective, quantity, step }) {
  const lines = items.flatMap((item, i) => (!curves[i] ? [] : {
    // A trailing space keeps the labels distinct when both sides show the same method.
    title: getDisplayName(item.title) + (i && left === right ? " " : ""),
    style: { colour: getColour(item.title), dash: i ? [7, 4] : [] },
    x: curves[i].fraction,
    mean: curves[i][quantity],
    dot: step,
  }));
  return drawChart(host, {
    lines,
    xLabel: `fraction of pixels ${objective === "deletion" ? "deleted" : "inserted"}`,
    yLabel: QUANTITY_NAMES[quantity],
    yRange: getYRange(quantity),
    description: `${QUANTITY_NAMES[quantity]} of ${getDisplayName(left)} and ${getDisplayName(right)} along ${objective}`,
    height: CHART_HEIGHT_PX,
  });
}

/** Pause this button's replay, or start calling `advance` on a timer until it returns false. */
function togglePlayback(button, advance) {
  const wasPlaying = playback?.button === button;
  stopPlayback();
  if (wasPlaying) return;
  const timer = setInterval(() => {
    if (!advance()) stopPlayback();
  }, STEP_INTERVAL_MS);
  playback = { button, timer };
  button.textContent = "Pause";
}

/** Stop the replay that is playing, if any. */
export function stopPlayback() {
  if (!playback) return;
  clearInterval(playback.timer);
  playback.button.textContent = "Play";
  playback = null;
}

/** Describe the coalition at a step and the model's output for it. */
function describeStep(view, item, curve, step) {
  if (!curve) return `${step} of ${item.n} regions ${item.objective === "deletion" ? "hidden" : "shown"}`;
  const pixels = `${Math.round(100 * curve.fraction[step])}% of the pixels ${item.objective === "deletion" ? "hidden" : "shown"}`;
  const output = curve.probability ? `probability ${formatNumber(curve.probability[step])}` : `output ${formatNumber(curve.log_odds?.[step])}`;
  const text = `${step} of ${item.n} regions, ${pixels}: ${output}`;
  if (!curve.top1) return text;
  const subject = view.answer.kind ? "the explained output" : "the target";
  return `${text}, ${subject} ${curve.top1[step] ? "is predicted" : "is not predicted"}`;
}

/** Move the first replay with the arrow keys, unless the focused control uses these keys. */
export function handleArrowKeys(event) {
  const steps = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
  const host = document.querySelector("#image.shown .replayed");
  if (!steps || !host?.moveBy || event.altKey || event.ctrlKey || event.metaKey) return;
  if (event.target.closest?.("input, select, textarea, .scroll")) return;
  event.preventDefault();
  host.moveBy(steps);
}
