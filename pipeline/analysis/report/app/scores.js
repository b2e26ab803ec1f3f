// The values that the columns of the main tables have for single images.
import { pageData } from "./data.js";
import { createElement, formatNumber, isMissing, removeDuplicates } from "./dom.js";
import { getCell, getDisplayName } from "./styles.js";

const ARROWS = { 1: "\u00a0↑", "-1": "\u00a0↓" };

/** Return whether two titles stand for one method of one cell, such as under two metrics. */
export const isSameMethod = (a, b) => getDisplayName(a) === getDisplayName(b) && getCell(a) === getCell(b);

/** Return whether images may be ranked by a column. Estimates are too noisy for that. */
export const isSortable = (column) => !column.is_estimate && column.sign !== 0;

/** Return the columns in which a method has values, or all columns without a method. */
export function listColumns(method) {
  const isOwn = (title) => isSameMethod(title, method);
  const hasMethod = (column) => column.methods.some(isOwn) || pageData.index.some((entry) => !isMissing(findScore(entry, column, method)));
  return pageData.columns.filter((column) => !method || (column.cell === getCell(method) && hasMethod(column)));
}

/**
 * Return the column with a name, or else the column that measures the same in another cell.
 * The default is the first exact curve, or else the first exact value.
 */
export function chooseColumn(columns, name) {
  const named = pageData.columns.find((column) => column.name === name);
  return columns.find((column) => column === named)
    ?? columns.find((column) => column.title === named?.title)
    ?? columns.find((column) => column.objective === named?.objective)
    ?? columns.find((column) => isSortable(column) && column.objective)
    ?? columns.find(isSortable)
    ?? columns[0];
}

/** Return the value of a method on an image, or undefined. */
export function findScore(entry, column, method) {
  return entry.scores.find(([title, name]) => name === column.name && isSameMethod(title, method))?.[2];
}

/** Return the difference between the largest and the smallest value of the methods on an image. */
export function computeSpread(entry, column) {
  const values = entry.scores.filter(([, name]) => name === column.name).map(([, , value]) => value);
  return values.length ? Math.max(...values) - Math.min(...values) : undefined;
}

/** Create a table of an image's methods by metrics for each cell. */
export function createScoreTables(entry) {
  const columns = pageData.columns.filter((column) => entry.scores.some(([, name]) => name === column.name));
  if (!columns.length) return [];
  const tables = removeDuplicates(columns.map((column) => column.cell)).flatMap((cell) => {
    const own = columns.filter((column) => column.cell === cell);
    const titles = [...own.flatMap((column) => column.methods), ...entry.scores.map(([title]) => title).filter((title) => getCell(title) === cell)];
    const methods = new Map(titles.map((title) => [getDisplayName(title), title]));
    const createRow = (tag, texts) => createElement("tr", {}, ...texts.map((text) => createElement(tag, {}, text)));
    const head = createRow("th", ["method", ...own.map((column) => column.title + (ARROWS[column.sign] ?? ""))]);
    const rows = [...methods].map(([name, title]) => createRow("td", [name, ...own.map((column) => formatNumber(findScore(entry, column, title)))]));
    const table = createElement("table", { class: "wrapped" }, createElement("thead", {}, head), createElement("tbody", {}, ...rows));
    const box = createElement("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": `scores of this image ${cell}`.trim() }, table);
    return cell ? [createElement("h3", {}, cell), box] : [box];
  });
  const note = columns.some((column) => column.is_estimate) ? "An estimate comes from a few points of a curve, and is rough for a single image." : "";
  return [createElement("h2", {}, "Scores of this image"), createElement("p", { class: "quiet" }, note), ...tables];
}
