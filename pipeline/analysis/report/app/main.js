// The entry point of the report: set up the theme, the tables, the views and the charts.
import { setUpCopyButton, showTableFiles } from "./copy.js";
import { showMeanCurves } from "./curves.js";
import { showImages, showListedCards, showMistakes, showOverviewCards } from "./gallery.js";
import { showImage } from "./image.js";
import { showInteractionChart } from "./interactions.js";
import { handleArrowKeys, stopPlayback } from "./replay.js";
import { registerView, startRouter } from "./route.js";
import { makeSortable } from "./table.js";
import { setUpTheme } from "./theme.js";
import { showVerdictCharts } from "./verdict.js";

setUpTheme();
document.querySelectorAll("table.sortable").forEach(makeSortable);
registerView("images", showImages);
registerView("image", showImage);
registerView("mistakes", showMistakes);
document.addEventListener("keydown", handleArrowKeys);
// The skip link must not change the URL's hash, because the hash selects the view.
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  document.getElementById("main").focus();
});
addEventListener("hashchange", stopPlayback);
startRouter();
document.querySelectorAll("[data-copy]").forEach(setUpCopyButton);
document.querySelectorAll("[data-table]").forEach(showTableFiles);
document.querySelectorAll("[data-front]").forEach(showOverviewCards);
document.querySelectorAll("[data-verdict-charts]").forEach(showVerdictCharts);
document.querySelectorAll("[data-chart]").forEach(showMeanCurves);
document.querySelectorAll("[data-interactions]").forEach(showInteractionChart);
document.querySelectorAll("[data-listed]").forEach(showListedCards);
