// The lists of images: filtering, sorting, and cards that are painted when they scroll into view.
import { entriesById, loadImage, pageData } from "./data.js";
import { createCanvas, createElement, createSelect, isMissing, removeDuplicates, toOptions } from "./dom.js";
import { paintImage, paintRegion, paintThumbnail, paintWhenVisible } from "./paint.js";
import { buildHash, replaceHash } from "./route.js";
import { getChoiceName, getDisplayName, isOffered } from "./styles.js";

const CARDS_PER_PAGE = 24;
const OVERVIEW_CARDS = 8;
const ALL_OPTION = ["", "all"];
const CORRECTNESS_OPTIONS = [ALL_OPTION, ["right", "correctly classified"], ["wrong", "misclassified"], ["unknown", "label unknown"]];
const SORT_OPTIONS = [
  ["", "dataset order"],
  ["disagreement", "largest disagreement first"],
  ["best", "best AUC first"],
  ["worst", "worst AUC first"],
];
const FILTER_PARAMETERS = ["class", "right", "method", "order", "key", "finding"];
const AUC_SIGNS = { insertion: 1, deletion: -1 };

/** Return the parameters of a URL query that filter or sort the images, as a plain object. */
export function getFilters(query) {
  return Object.fromEntries([...query].filter(([name]) => FILTER_PARAMETERS.includes(name)));
}

/** Return the spread of the methods' AUCs on an image, for the objective with the largest spread. */
function computeDisagreement(entry) {
  const aucsByObjective = {};
  for (const [, objective, auc] of entry.areas.filter(([title]) => isOffered(title))) (aucsByObjective[objective] ??= []).push(auc);
  return Math.max(0, ...Object.values(aucsByObjective).map((aucs) => Math.max(...aucs) - Math.min(...aucs)));
}

/** Return the best signed AUC of a method (or of any method) on an image. Larger is better. */
function computeBestScore(entry, method) {
  const aucs = entry.areas.filter(([title, objective]) => (method ? title === method : isOffered(title)) && objective in AUC_SIGNS);
  return Math.max(-Infinity, ...aucs.map(([, objective, auc]) => AUC_SIGNS[objective] * auc));
}

/** Return the value of the `right` filter that matches an image. */
function getCorrectness(entry) {
  if (entry.right === null) return "unknown";
  return entry.right ? "right" : "wrong";
}

/** Return the index entries that pass the filters of a URL query, in the requested order. */
function selectEntries(query) {
  const { right, class: target, method, order, key, finding } = getFilters(query);
  const entries = pageData.index.filter((entry) => (!right || getCorrectness(entry) === right)
    && (!target || entry.target === target)
    && (!method || entry.titles.includes(method))
    && (!finding || pageData.groups[finding]?.includes(entry.id))
    && (!key || entry.id.toLowerCase().includes(key.toLowerCase())));
  if (order === "disagreement") entries.sort((a, b) => computeDisagreement(b) - computeDisagreement(a));
  if (order === "best") entries.sort((a, b) => computeBestScore(b, method) - computeBestScore(a, method));
  if (order === "worst") entries.sort((a, b) => computeBestScore(a, method) - computeBestScore(b, method));
  return entries;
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
    replaceHash("images", "", Object.fromEntries(newQuery));
    showList("images", selectEntries(newQuery), newQuery);
  };
  const form = findListElement("filters", "images");
  form.setAttribute("aria-label", "filters");
  form.onsubmit = (event) => event.preventDefault();
  form.replaceChildren(...createFilterControls(query, setFilter));
  showList("images", selectEntries(query), query);
}

/** Create the controls of the filters that offer a choice. They call `setFilter(name, value)` when they change. */
function createFilterControls(query, setFilter) {
  const createFilter = (label, name, options) => createSelect(label, options, query.get(name) ?? "", (value) => setFilter(name, value));
  const findings = Object.keys(pageData.groups);
  const targets = removeDuplicates(pageData.index.map((entry) => entry.target)).filter(Boolean).sort();
  const methods = removeDuplicates(pageData.index.flatMap((entry) => entry.titles)).filter((title) => isOffered(title) || title === query.get("method"));
  const outcomes = removeDuplicates(pageData.index.map(getCorrectness));
  const hasAucs = pageData.index.some((entry) => entry.areas.length);
  const searchField = createElement("input", {
    type: "search",
    "aria-label": "name",
    value: query.get("key") ?? "",
    oninput: (event) => setFilter("key", event.target.value),
  });
  return [
    findings.length > 0 && createFilter("finding", "finding", [ALL_OPTION, ...toOptions(findings)]),
    targets.length > 1 && createFilter("target class", "class", [ALL_OPTION, ...toOptions(targets)]),
    outcomes.length > 1 && createFilter("prediction", "right", CORRECTNESS_OPTIONS.filter(([value]) => !value || outcomes.includes(value))),
    methods.length > 1 && createFilter("method", "method", [ALL_OPTION, ...methods.map((title) => [title, getChoiceName(title)])]),
    hasAucs && createFilter("sort by", "order", SORT_OPTIONS),
    createElement("label", {}, "name", searchField),
  ].filter(Boolean);
}

/** Fill `host` with the first images whose prediction the method in `data-front` explains. */
export function showOverviewCards(host) {
  const method = host.dataset.front;
  const entries = pageData.index.filter((entry) => !entry.mistaken && entry.titles.includes(method));
  host.append(...entries.slice(0, OVERVIEW_CARDS).map((entry) => createCard(entry, new URLSearchParams(), method)));
}

/** Fill `host` with the cards that `data-listed` describes as {method, objective, images: [[id, text]]}. */
export function showListedCards(host) {
  const { method, objective, images } = JSON.parse(host.dataset.listed);
  for (const [id, text] of images.filter(([id]) => entriesById.has(id))) {
    const card = createCard(entriesById.get(id), new URLSearchParams(), method, objective);
    card.firstChild.append(text);
    host.append(card);
  }
}

/** Show the view of the images whose prediction differs from their label or their target. */
export function showMistakes() {
  const entries = pageData.index.filter((entry) => entry.mistaken || entry.right === false);
  showList("mistakes", entries, new URLSearchParams());
}

/** Show the first cards of a list, and let its "Show more" button append the next cards. */
function showList(listName, entries, query) {
  const cards = findListElement("cards", listName);
  const moreButton = findListElement("more", listName);
  const method = query.get("method") ?? "";
  const createListCard = (entry) => (entry.mistaken && listName === "mistakes" ? createMistakeCard(entry) : createCard(entry, query, method));

  findListElement("count", listName).textContent = formatImageCount(listName, entries);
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
function formatImageCount(listName, entries) {
  if (!pageData.index.length) {
    return "This report contains no images. Run pixel-quorum aggregate with gallery=<number> to include images.";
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
 * The objective is preferred, and then the largest AUC. The item is null if none exists.
 */
function chooseCardItem(image, method, objective) {
  const compareItems = (a, b) => (a.objective !== objective) - (b.objective !== objective) || (b.area ?? 0) - (a.area ?? 0);
  for (const view of image.views) {
    const [item] = view.items.filter((candidate) => !method || candidate.title === method).sort(compareItems);
    if (item) return [view, item];
  }
  return [image.views[0], null];
}

/** Turn "goldfish (1)" into "goldfish". */
const removeClassIndex = (className) => className.replace(/ \(\d+\)$/, "");

/** Create a card that shows an image with the result of `method`, and links to the image's view. */
function createCard(entry, query, method, objective = "insertion") {
  const prediction = removeClassIndex(entry.said || entry.predicted || entry.errors[0] || "");
  const canvas = createCanvas({ "aria-label": `${entry.key}: ${prediction}` });
  const caption = createElement("span", {});
  const href = buildHash("image", entry.id, { ...Object.fromEntries(query), ...(method ? { a: method } : {}) });
  const link = createElement("a", { href }, canvas, createElement("b", {}, prediction), createElement("br"), caption, createElement("br"));
  if (entry.right === false) {
    const label = createElement("span", {}, `, labelled ${removeClassIndex(entry.label)}`);
    link.append(createElement("span", { class: "error" }, "wrong", label), createElement("br"));
  }
  link.append(createElement("span", { class: "quiet" }, entry.key));

  paintWhenVisible(canvas, async () => {
    const [view, item] = chooseCardItem(await loadImage(entry), method, objective);
    if (item) {
      const result = item.column ? `${item.column}: ${item.caption}` : item.caption;
      const text = item.summary ?? (isMissing(item.flip) ? result : `${item.flip} of ${item.n}`);
      caption.textContent = item.column && !method ? `${getDisplayName(item.title)}, ${text}` : text;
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
function createMistakeCard(entry) {
  const canvas = createCanvas({ "aria-label": `${entry.key}: ${entry.target}` });
  const caption = createElement("span", {});
  const link = createElement(
    "a",
    { href: buildHash("image", entry.id) },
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
    caption.textContent = `${getDisplayName(item.title)}: ${item.region?.caption ?? item.caption}`;
    canvas.setAttribute("aria-label", `${entry.key}: ${caption.textContent}`);
    await (item.region ? paintRegion(canvas, view, item) : paintThumbnail(canvas, view, item));
  });
  return createElement("li", {}, link);
}
