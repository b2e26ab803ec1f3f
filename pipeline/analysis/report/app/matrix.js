// The confusion matrix, whose cells open their images. Of many classes, it shows a selection.
import { createElement, createSelect } from "./dom.js";

const MAX_CLASSES = 12;

/** Return the classes of the largest confusions, or of those of the class `focus`. */
function chooseClasses({ names, cells }, focus) {
  const all = Object.keys(names).map(Number);
  if (all.length <= MAX_CLASSES) return all;
  const related = cells.filter(([label, prediction]) => focus === null || label === focus || prediction === focus);
  const chosen = new Set(focus === null ? [] : [focus]);
  for (const [label, prediction] of related) {
    for (const index of [label, prediction]) if (chosen.size < MAX_CLASSES) chosen.add(index);
  }
  return [...chosen];
}

/** Show the count of a cell, its stored pictures, and the names of further images. */
function showCell(panel, data, label, prediction, count) {
  const { keys, tiles } = data.examples[`${label},${prediction}`] ?? { keys: [], tiles: [] };
  const figures = keys.flatMap((key, index) => (tiles[index]
    ? [createElement("figure", {}, createElement("img", { src: tiles[index], alt: key }), createElement("figcaption", {}, key))]
    : []));
  const named = keys.filter((_, index) => !tiles[index]);
  const rest = label !== prediction && count > keys.length ? " tables/mistakes.csv lists all of them." : "";
  panel.replaceChildren(
    createElement("p", {}, `“${data.names[label]}”, predicted “${data.names[prediction]}”: ${count} ${count === 1 ? "image" : "images"}.${rest}`),
    createElement("div", { class: "examples" }, ...figures),
    createElement("p", { class: "quiet" }, named.join(", ")),
  );
}

/** Build the table of some classes. Each row is shaded by the shares of its label. */
function buildTable(data, classes, panel) {
  const counts = new Map(data.cells.map(([label, prediction, count]) => [`${label},${prediction}`, count]));
  const totals = new Map();
  for (const [label, , count] of data.cells) totals.set(label, (totals.get(label) ?? 0) + count);
  const buildCell = (label, prediction) => {
    const count = counts.get(`${label},${prediction}`);
    if (!count) return createElement("td", { class: "quiet" }, "0");
    return createElement("td", {}, createElement("button", {
      type: "button",
      class: label === prediction ? "right" : "wrong",
      style: `--share: ${Math.round(12 + (48 * count) / totals.get(label))}%`,
      "data-cell": `${label},${prediction}`,
      "aria-label": `${data.names[label]}, predicted ${data.names[prediction]}: ${count}`,
      onclick: () => showCell(panel, data, label, prediction, count),
    }, count));
  };
  const heads = classes.map((index) => createElement("th", { scope: "col", title: data.names[index] }, data.names[index]));
  const rows = classes.filter((label) => totals.has(label)).map((label) => createElement(
    "tr",
    {},
    createElement("th", { scope: "row", title: data.names[label] }, data.names[label]),
    ...classes.map((prediction) => buildCell(label, prediction)),
  ));
  return createElement(
    "table",
    { class: classes.length > 4 ? "matrix many" : "matrix" },
    createElement("thead", {}, createElement("tr", {}, createElement("th", { scope: "col" }, "label ↓ predicted →"), ...heads)),
    createElement("tbody", {}, ...rows),
  );
}

/** Return the elements of the matrix. */
export function buildMatrix(data) {
  const panel = createElement("div", { role: "status", "data-cell-images": true });
  const box = createElement("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "confusion matrix" });
  const draw = (focus) => box.replaceChildren(buildTable(data, chooseClasses(data, focus), panel));
  draw(null);
  const options = Object.entries(data.names).sort((a, b) => a[1].localeCompare(b[1]));
  const select = createSelect("Classes", [["", "the largest confusions"], ...options], "", (value) => draw(value ? Number(value) : null));
  const controls = options.length > MAX_CLASSES ? [createElement("div", { class: "controls" }, select)] : [];
  return [createElement("p", { class: "quiet" }, "Choose a cell to see its images."), ...controls, box, panel];
}
