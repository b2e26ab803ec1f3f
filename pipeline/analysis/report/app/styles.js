// Give each method the same name and colour in every chart. Its colour is that of the run's figures.
import { pageData } from "./data.js";
import { isDarkTheme } from "./theme.js";

const WHITE_FRACTION_IN_DARK_THEME = 0.35;

const stylesByTitle = new Map(Object.entries(pageData.methods));

/** Mix a colour like "#0072b2" with white in the dark theme, so that it stays visible. */
function adaptToTheme(hexColour) {
  let channels = [1, 3, 5].map((start) => parseInt(hexColour.slice(start, start + 2), 16));
  if (isDarkTheme()) channels = channels.map((value) => Math.round(value + (255 - value) * WHITE_FRACTION_IN_DARK_THEME));
  return `#${channels.map((value) => value.toString(16).padStart(2, "0")).join("")}`;
}

/** Return the name under which the method with this title is shown. */
export const getDisplayName = (title) => stylesByTitle.get(title)?.name ?? title;

/** Return the sweep's cell to which a title belongs, or "" if the run has a single main table. */
export const getCell = (title) => stylesByTitle.get(title)?.cell ?? "";

/** Turn the titles of methods into options for `createSelect`. */
export const toMethodOptions = (titles) => titles.map((title) => [title, getDisplayName(title)]);

/** Return whether the gallery's filter offers a title. It offers each method under one metric only. */
export const isOffered = (title) => !stylesByTitle.has(title) || "choice" in stylesByTitle.get(title);

/** Return the name under which the gallery's filter offers a title. */
export const getChoiceName = (title) => stylesByTitle.get(title)?.choice ?? getDisplayName(title);

/** Return the colour of the method with this title in the current theme. */
export const getColour = (title) => adaptToTheme(stylesByTitle.get(title)?.colour ?? pageData.colours[0]);
