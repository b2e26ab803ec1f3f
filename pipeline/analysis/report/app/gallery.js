// The lists of images: filtering, sorting, and cards that are painted when they scroll into view.
import { entriesById, loadImage, pageData } from "./data.js";
import { createCanvas, createElement, createSelect, formatNumber, isMissing, keepFocus, removeDuplicates, toOptions } from "./dom.js";
import { paintImage, paintRegion, paintThumbnail, paintWhenVisible } from "./paint.js";
import { buildHash, replaceHash } from "./route.js";
import { chooseColumn, computeSpread, findScore, isSameMethod, isSortable, listColumns } from "./scores.js";
import { getCell, getChoiceName, getDisplayName, isOffered } from "./styles.js";

const CARDS_PER_PAGE = 24;
const OVERVIEW_CARDS = 8;
const ALL_OPTION = ["", "all"];
const CORRECTNESS_OPTIONS = [ALL_OPTION, ["right", "correctly classified"], ["wrong", "misclassified"], ["unknown", "label unknown"]];
const SORT_OPTIONS = [
  ["", "dataset order"],
  ["disagreement", "largest disagreement first"],
  ["best", "best first"],
  ["worst", "worst first"],
];
const FILTER_PARAMETERS = ["class", "right", "method", "order", "key", "finding", "metric", "list"];

// The filters of the lists that are shown. A list is kept while they stay, so that "Back" finds it unchanged.
const shownFilters = new Map();

/** Return the parameters of a URL query that filter or sort the images, as a plain object. */
export function getFilters(query) {
  return Object.fromEntries([...query].filter(([name]) => FILTER_PARAMETERS.includes(name)));
}

/** Return the {method, column} that the cards of a URL query show. Without main tables, there is no column. */
function chooseResult(query) {
  const column = chooseColumn(listColumns(query.get("method")), query.get("metric"));
  return { method: query.get("method") ?? column?.methods[0] ?? "", column };
}

/** Return the classes that an image is predicted as, explained for, or labelled with. */
const listClasses = (entry) => [entry.predicted, entry.target, entry.label].filter(Boolean);

const isMistake = (entry) => entry.mistaken || entry.right === false;

/** Return the value of the `right` filter that matches an image. */
function getCorrectness(entry) {
  if (entry.right === null) return "unknown";
  return entry.right ? "right" : "wrong";
}

/** Return the index entries that pass the filters of a URL query, in the requested order. */
function selectEntries(query) {
  const { right, class: className, method, order, key, finding, list } = getFilters(query);
  const entries = pageData.index.filter((entry) => (!right || getCorrectness(entry) === right)
    && (list !== "mistakes" || isMistake(entry))
    && (!className || listClasses(entry).includes(className))
    && (!method || entry.titles.includes(method))
    && (!finding || pageData.groups[finding]?.includes(entry.id))
    && (!key || [entry.id, entry.said, ...listClasses(entry)].some((text) => text.toLowerCase().includes(key.trim().toLowerCase()))));
  const { method: shownMethod, column } = chooseResult(query);
  if (!order || !column || !isSortable(column)) return entries;
  const sign = order === "worst" ? -column.sign : column.sign;
  const rate = (entry) => (order === "disagreement" ? computeSpread(entry, column) : sign * findScore(entry, column, shownMethod));
  const ratings = new Map(entries.map((entry) => [entry, rate(entry)]));
  const isRated = (entry) => Number.isFinite(ratings.get(entry));
  return [...entries.filter(isRated).sort((a, b) => ratings.get(b) - ratings.get(a)), ...entries.filter((entry) => !isRated(entry))];
}

/** Return the entries before and after an image in the filtered list. Either may be undefined. */
export function findNeighbours(id, query) {
  const ids = selectEntries(query).map((entry) => entry.id);
  const index = ids.indexOf(id);
  if (index < 0) return [undefined, undefined];
  return [entriesById.get(ids[index - 1]), entriesById.get(ids[index + 1])];
}

/** Return the element with a role, such as "cards", in the list "images" or "mistakes". */
const findListElement = (role, listName) => document.querySelector(`[data-${role}="${listName}"]`);

/** Show the view of all images, with the filters that the URL query selects. */
export function showImages({ query }) {
  const setFilter = (name, value) => {
    const newQuery = new URLSearchParams(location.hash.split("?")[1] ?? "");
    if (value) newQuery.set(name, value);
    else newQuery.delete(name);
    if (newQuery.has("metric")) newQuery.set("metric", chooseResult(newQuery).column?.name ?? "");
    replaceHash("images", "", Object.fromEntries(newQuery));
    // The method decides which metrics there are, and the metric whether the images can be sorted.
    if (name === "method" || name === "metric") keepFocus(form, () => form.replaceChildren(...createFilterControls(newQuery, setFilter)));
    showList("images", newQuery);
  };
  const form = findListElement("filters", "images");
  form.setAttribute("aria-label", "filters");
  form.onsubmit = (event) => event.preventDefault();
  form.replaceChildren(...createFilterControls(query, setFilter));
  showList("images", query);
}

/** Create the controls of the filters that offer a choice. They call `setFilter(name, value)` when they change. */
function createFilterControls(query, setFilter) {
  const createFilter = (label, name, options) => createSelect(label, options, query.get(name) ?? "", (value) => setFilter(name, value));
  const findings = Object.keys(pageData.groups);
  const classes = removeDuplicates(pageData.index.flatMap(listClasses)).sort();
  const methods = removeDuplicates(pageData.index.flatMap((entry) => entry.titles)).filter((title) => isOffered(title) || title === query.get("method"));
  const outcomes = removeDuplicates(pageData.index.map(getCorrectness));
  const columns = listColumns(query.get("method"));
  const { column } = chooseResult(query);
  const searchField = createElement("input", {
    type: "search",
    "aria-label": "name or class",
    value: query.get("key") ?? "",
    oninput: (event) => setFilter("key", event.target.value),
  });
  return [
    findings.length > 0 && createFilter("finding", "finding", [ALL_OPTION, ...toOptions(findings)]),
    classes.length > 1 && createFilter("class", "class", [ALL_OPTION, ...toOptions(classes)]),
    outcomes.length > 1 && createFilter("prediction", "right", CORRECTNESS_OPTIONS.filter(([value]) => !value || outcomes.includes(value))),
    methods.length > 1 && createFilter("method", "method", [column ? ["", "first of the table"] : ALL_OPTION, ...methods.map((title) => [title, getChoiceName(title)])]),
    columns.length > 1 && createSelect("metric", toOptions(columns.map(({ name }) => name)), column.name, (value) => setFilter("metric", value)),
    column && isSortable(column) && createFilter("sort by", "order", SORT_OPTIONS),
    createElement("label", {}, "name or class", searchField),
  ].filter(Boolean);
}

/** Fill `host` with the first images whose prediction the method in `data-front` explains. */
export function showOverviewCards(host) {
  const method = host.dataset.front;
  const entries = pageData.index.filter((entry) => !entry.mistaken && entry.titles.includes(method));
  host.append(...entries.slice(0, OVERVIEW_CARDS).map((entry) => createCard(entry, {}, { method, objective: "insertion" })));
}

/** Fill `host` with the cards that `data-listed` describes as {method, objective, images: [[id, text]]}. */
export function showListedCards(host) {
  const { method, objective, images } = JSON.parse(host.dataset.listed);
  for (const [id, text] of images.filter(([id]) => entriesById.has(id))) {
    const card = createCard(entriesById.get(id), {}, { method, objective });
    card.firstChild.append(text);
    host.append(card);
  }
}

/** Show the view of the images whose prediction differs from their label or their target. */
export function showMistakes() {
  showList("mistakes", new URLSearchParams({ list: "mistakes" }));
}

/** Show the first cards of a list, and let its "Show more" button append the next cards. */
function showList(listName, query) {
  const filters = getFilters(query);
  if (shownFilters.get(listName) === JSON.stringify(filters)) return;
  shownFilters.set(listName, JSON.stringify(filters));
  const entries = selectEntries(query);
  const cards = findListElement("cards", listName);
  const moreButton = findListElement("more", listName);
  const result = chooseResult(query);
  const createListCard = (entry) => (entry.mistaken && listName === "mistakes" ? createMistakeCard(entry, filters) : createCard(entry, filters, result));

  findListElement("count", listName).textContent = formatImageCount(listName, entries, filters.finding);
  cards.replaceChildren();
  let shownCount = 0;
  const appendCards = () => {
    const nextEntries = entries.slice(shownCount, shownCount + CARDS_PER_PAGE);
    cards.append(...nextEntries.map(createListCard));
    shownCount += nextEntries.length;
    moreButton.hidden = shownCount >= entries.length;
  };
  moreButton.onclick = appendCards;
  appendCards();
}

/** Describe how many images a list has, and how to include the images that the report omits. */
function formatImageCount(listName, entries, finding) {
  if (!pageData.index.length) {
    return "This report contains no images. Run pixel-quorum aggregate with gallery=<number> to include images.";
  }
  if (pageData.groups[finding]) {
    const images = pageData.groups[finding];
    const includedCount = images.filter((id) => entriesById.has(id)).length;
    const omitted = includedCount < images.length ? ` The report contains only ${includedCount} of them.` : "";
    return `${entries.length} of the ${images.length} images of “${finding}”.${omitted}`;
  }
  let text = `${entries.length} of ${pageData.index.length} images`;
  const correctableCount = entries.filter((entry) => entry.cured).length;
  if (correctableCount && listName === "mistakes") text += `; hiding a part of the image corrects ${correctableCount} of them`;
  if (pageData.images > pageData.index.length) {
    text += `. The run has ${pageData.images} images; run pixel-quorum aggregate with gallery=${pageData.images} to include all of them.`;
  }
  return text;
}

/**
 * Return the [view, item] that a card shows: an item of the given method, or of any method.
 * The column is preferred, then the exact title, and then the objective. The item is null if none exists.
 */
function chooseCardItem(image, { method, column, objective }) {
  const rank = ([, item]) => 4 * (item.column !== column?.name) + 2 * (item.title !== method) + (item.objective !== objective);
  const candidates = image.views.flatMap((view) => view.items.map((item) => [view, item]));
  const own = candidates.filter(([, item]) => !method || isSameMethod(item.title, method));
  return own.sort((a, b) => rank(a) - rank(b))[0] ?? [image.views[0], null];
}

/** Name a method with its cell, as in "MoXI (masking=blur)". */
const nameWithCell = (title) => getDisplayName(title) + (getCell(title) ? ` (${getCell(title)})` : "");

/** Return the caption of a card. A list's card names its method and gives the value of its column. */
function describeCard(entry, item, { method, column }) {
  const step = item.summary ?? (isMissing(item.flip) ? "" : `${item.flip} of ${item.n}`);
  if (!column) return step ? [getCell(item.title), step].filter(Boolean).join(": ") : [item.column, item.caption].filter(Boolean).join(": ");
  const score = `${column.title} ${formatNumber(findScore(entry, column, method))}`;
  return [nameWithCell(method), score, item.column === column.name && step].filter(Boolean).join(", ");
}

/** Turn "goldfish (1)" into "goldfish". */
const removeClassIndex = (className) => className.replace(/ \(\d+\)$/, "");

/** Create a card that shows an image with a result, which has a `method` and its `column` or `objective`. */
function createCard(entry, filters, result) {
  const { method, column } = result;
  const objective = result.objective ?? (column?.objective || "insertion");
  const prediction = removeClassIndex(entry.said || entry.predicted || entry.errors[0] || "");
  const canvas = createCanvas({ "aria-label": `${entry.key}: ${prediction}` });
  const caption = createElement("span", {});
  const href = buildHash("image", entry.id, { ...filters, a: method, o: objective, c: column?.name ?? "" });
  const link = createElement("a", { href }, canvas, createElement("b", {}, prediction), createElement("br"), caption, createElement("br"));
  if (entry.right === false) {
    const label = createElement("span", {}, `, labelled ${removeClassIndex(entry.label)}`);
    link.append(createElement("span", { class: "error" }, "wrong", label), createElement("br"));
  }
  link.append(createElement("span", { class: "quiet" }, entry.key));

  paintWhenVisible(canvas, async () => {
    const [view, item] = chooseCardItem(await loadImage(entry), { method, column, objective });
    if (item) {
      caption.textContent = describeCard(entry, item, result);
      await paintThumbnail(canvas, view, item);
    } else if (view) {
      await paintImage(canvas, view);
    }
  });
  return createElement("li", {}, link);
}

/** Return the [view, item] that explains a mistake best, preferring a region that corrects it. */
function chooseMistakeItem(image) {
  const candidates = image.views.filter((view) => view.mistaken).flatMap((view) => view.items.map((item) => [view, item]));
  const withRegion = candidates.filter(([, item]) => item.region);
  withRegion.sort(([, a], [, b]) => b.region.cured - a.region.cured);
  return withRegion[0] ?? candidates[0];
}

/** Create the card of an image whose target class differs from its prediction. */
function createMistakeCard(entry, filters) {
  const canvas = createCanvas({ "aria-label": `${entry.key}: ${entry.target}` });
  const caption = createElement("span", {});
  const link = createElement(
    "a",
    { href: buildHash("image", entry.id, filters) },
    canvas,
    createElement("b", {}, entry.key),
    createElement("br"),
    `predicted ${entry.predicted}, explained for ${entry.target}`,
    createElement("br"),
    caption,
  );
  paintWhenVisible(canvas, async () => {
    const chosen = chooseMistakeItem(await loadImage(entry));
    if (!chosen) return;
    const [view, item] = chosen;
    link.href = buildHash("image", entry.id, { ...filters, a: item.title, o: item.objective });
    caption.textContent = `${nameWithCell(item.title)}: ${item.region?.caption ?? item.caption}`;
    canvas.setAttribute("aria-label", `${entry.key}: ${caption.textContent}`);
    await (item.region ? paintRegion(canvas, view, item) : paintThumbnail(canvas, view, item));
  });
  return createElement("li", {}, link);
}
