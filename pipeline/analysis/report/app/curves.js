// The charts of mean curves, one for each objective, with controls for the quantity, the subset of
// images and every label that differs between curves.
import { drawChart } from "./chart.js";
import { pageData } from "./data.js";
import { createElement, createSelect, formatNumber, removeDuplicates, toOptions } from "./dom.js";
import { getDisplayName, getLineStyle } from "./styles.js";

export const QUANTITY_NAMES = {
  probability: "probability of the target",
  top1: "accuracy: target is top-1",
  log_odds: "log-odds of the target",
};
const SUBSET_NAMES = { all: "all images", correct: "correctly classified", wrong: "misclassified" };
const LABEL_NAMES = {
  dataset: "dataset",
  model: "model",
  players: "players",
  masking: "masking",
  curve_masking: "curve masking",
  judge: "metric",
  order_model: "order from model",
};
export const PIXEL_ACTIONS = { insertion: "inserted", deletion: "deleted" };
const CHART_HEIGHT_PX = 250;
const TABLE_FRACTIONS = [0, 0.1, 0.25, 0.5, 0.75, 1];

/** Return uPlot's y range for a quantity. Log-odds are unbounded, so their range follows the data. */
export function getYRange(quantity) {
  if (quantity !== "log_odds") return [-0.02, 1.02];
  return (_, low, high) => [low - 0.05 * (high - low), high + 0.05 * (high - low)];
}

/** Fill `host` with the charts of mean curves side by side, their controls and a table of the same values. */
export function showMeanCurves(host) {
  const selection = { quantity: "probability", subset: pageData.curves[0].subset, labels: {} };
  const objectives = removeDuplicates(pageData.curves.map((curve) => curve.objective));
  const controls = createElement("form", { class: "controls", "aria-label": "curve selection" });
  const chartHosts = objectives.map((objective) => createElement("div", { "data-objective": objective }));
  const details = createElement("details", {}, createElement("summary", {}, "Show the curves as a table"));
  host.replaceChildren(createElement("div", { class: "side-by-side" }, ...chartHosts), controls, details);

  const onSelectionChange = () => {
    fallBackToExistingCurves(selection);
    render();
  };
  const render = () => {
    replaceKeepingFocus(controls, createControls(selection, onSelectionChange));
    const curvesByObjective = objectives.map((objective) => selectCurves(selection, objective));
    objectives.forEach((objective, i) => {
      const curves = curvesByObjective[i];
      chartHosts[i].hidden = !curves.length;
      if (!curves.length) return;
      drawChart(chartHosts[i], {
        lines: curves.map((curve) => ({ ...curve, title: getDisplayName(curve.title) + curve.mark, style: getLineStyle(curve.title) })),
        xLabel: `fraction of pixels ${PIXEL_ACTIONS[objective] ?? ""}`,
        yLabel: QUANTITY_NAMES[selection.quantity],
        yRange: getYRange(selection.quantity),
        description: describeCurves(curves, objective, selection),
        height: CHART_HEIGHT_PX,
      });
    });
    details.replaceChildren(details.firstChild, createCurveTable(curvesByObjective.flat()));
  };
  document.addEventListener("theme", render);
  render();
}

/** Return whether a curve matches the selection in every field except `ignoredField`. */
function isSelected(curve, selection, ignoredField = "") {
  const fields = ["quantity", "subset"].filter((field) => field !== ignoredField);
  return fields.every((field) => curve[field] === selection[field])
    && Object.entries(selection.labels).every(([label, value]) => value === "" || curve.labels[label] === value);
}

/** If no curve matches the selection, switch to a subset or a quantity that has curves. */
function fallBackToExistingCurves(selection) {
  const findCurve = (ignoredField) => pageData.curves.find((curve) => isSelected(curve, selection, ignoredField));
  if (findCurve()) return;
  const fallback = findCurve("subset") ?? findCurve("quantity");
  if (fallback) Object.assign(selection, { subset: fallback.subset, quantity: fallback.quantity });
}

/** Return the selected curves of an objective, the best first. For deletion, a lower curve is better. */
function selectCurves(selection, objective) {
  const direction = objective === "deletion" ? 1 : -1;
  const curves = pageData.curves.filter((curve) => curve.objective === objective && isSelected(curve, selection));
  return curves.sort((a, b) => direction * (computeAverage(a) - computeAverage(b)));
}

/** Create the drop-down lists. Each list updates `selection` and then calls `onChange`. */
function createControls(selection, onChange) {
  const createControl = (title, options, target, field) => createSelect(title, options, target[field] ?? "", (value) => {
    target[field] = value;
    onChange();
  });
  const listOptions = (field, names) => {
    const values = removeDuplicates(pageData.curves.map((curve) => curve[field]));
    return values.map((value) => [value, names[value] ?? value]);
  };

  const controls = [createControl("quantity", listOptions("quantity", QUANTITY_NAMES), selection, "quantity")];
  const subsets = listOptions("subset", SUBSET_NAMES);
  if (subsets.length > 1) controls.push(createControl("images", subsets, selection, "subset"));
  for (const [label, title] of Object.entries(LABEL_NAMES)) {
    const values = removeDuplicates(pageData.curves.map((curve) => curve.labels[label]));
    if (values.length < 2) continue;
    const options = [["", "all"], ...toOptions(values.filter((value) => value !== undefined))];
    controls.push(createControl(title, options, selection.labels, label));
  }
  return controls;
}

/** Replace the controls of a form, and move the keyboard focus to the new control of the same name. */
function replaceKeepingFocus(form, controls) {
  const focusedTitle = document.activeElement?.closest("label")?.firstChild?.textContent;
  form.replaceChildren(...controls);
  if (!focusedTitle) return;
  controls.find((label) => label.firstChild.textContent === focusedTitle)?.querySelector("select").focus();
}

/** Summarise the chart in one sentence for screen readers. */
function describeCurves(curves, objective, { quantity, subset }) {
  const averages = curves.map((curve) => `${getDisplayName(curve.title)} ${formatNumber(computeAverage(curve))} on average`);
  return `${QUANTITY_NAMES[quantity]} along ${objective}, ${SUBSET_NAMES[subset]}: ${averages.join("; ")}`;
}

/** Return the average height of a curve over its points. */
function computeAverage(curve) {
  return curve.mean.reduce((sum, value) => sum + value, 0) / curve.mean.length;
}

/** Create a table of each curve's mean and interval at a few fractions of the pixels. */
function createCurveTable(curves) {
  const formatPoint = (curve, fraction) => {
    const index = curve.x.findIndex((x) => x >= fraction);
    if (curve.x[index] > fraction) { // Between two points, the mean is interpolated and has no interval.
      const weight = (curve.x[index] - fraction) / (curve.x[index] - curve.x[index - 1]);
      return formatNumber(weight * curve.mean[index - 1] + (1 - weight) * curve.mean[index]);
    }
    const mean = formatNumber(curve.mean[index]);
    return curve.low ? `${mean} [${formatNumber(curve.low[index])}, ${formatNumber(curve.high[index])}]` : mean;
  };
  const createRow = (cellTag, cells) => createElement("tr", {}, ...cells.map((cell) => createElement(cellTag, {}, cell)));

  const header = createRow("th", ["method", "objective", ...TABLE_FRACTIONS.map((fraction) => `at ${100 * fraction}%`), "images"]);
  const rows = curves.map((curve) => {
    const points = TABLE_FRACTIONS.map((fraction) => formatPoint(curve, fraction));
    return createRow("td", [getDisplayName(curve.title) + curve.mark, curve.objective, ...points, String(curve.n)]);
  });
  const table = createElement("table", {}, createElement("thead", {}, header), createElement("tbody", {}, ...rows));
  return createElement("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": "table of mean curves" }, table);
}
