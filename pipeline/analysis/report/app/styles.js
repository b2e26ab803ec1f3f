// Give each method the same name and line style in every chart. Its colour is that of the run's
// figures, and the variants of a method differ by their dashes.
import { pageData } from "./data.js";
import { removeDuplicates } from "./dom.js";
import { isDarkTheme } from "./theme.js";

const DASH_PATTERNS = [[], [7, 4], [2, 3], [9, 3, 2, 3]];
const WHITE_FRACTION_IN_DARK_THEME = 0.35;

const stylesByTitle = new Map(Object.entries(pageData.methods));
const variants = removeDuplicates(pageData.curves.map((curve) => curve.variant));

/** Mix a colour like "#0072b2" with white in the dark theme, so that it stays visible. */
function adaptToTheme(hexColour) {
  let channels = [1, 3, 5].map((start) => parseInt(hexColour.slice(start, start + 2), 16));
  if (isDarkTheme()) channels = channels.map((value) => Math.round(value + (255 - value) * WHITE_FRACTION_IN_DARK_THEME));
  return `#${channels.map((value) => value.toString(16).padStart(2, "0")).join("")}`;
}

/** Return the name under which the method with this title is shown. */
export const getDisplayName = (title) => stylesByTitle.get(title)?.name ?? title;

/** Turn the titles of methods into options for `createSelect`. */
export const toMethodOptions = (titles) => titles.map((title) => [title, getDisplayName(title)]);

const getColour = (title) => stylesByTitle.get(title)?.colour ?? pageData.colours[0];

/** Return the {colour, dash} of the method with this title. */
export function getLineStyle(title) {
  const colour = getColour(title);
  const curve = pageData.curves.find((candidate) => candidate.title === title);
  // When the palette is used up, the colours repeat with the next dash pattern.
  const curvesOfColour = pageData.curves.filter((other) => getColour(other.title) === colour);
  const paletteRound = Math.max(0, removeDuplicates(curvesOfColour.map((other) => other.method)).indexOf(curve?.method));
  const variantIndex = Math.max(0, variants.indexOf(curve?.variant));
  return { colour: adaptToTheme(colour), dash: DASH_PATTERNS[(variantIndex + paletteRound) % DASH_PATTERNS.length] };
}

/** Give the bar in a table row the colour of the row's `data-method`, in either theme. */
export function applyBarColour(row) {
  const update = () => row.style.setProperty("--bar", getLineStyle(row.dataset.method).colour);
  document.addEventListener("theme", update);
  update();
}
