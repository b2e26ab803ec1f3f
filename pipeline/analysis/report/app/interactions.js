// The charts that show a search's real curve beside the curve that its players' own values predict.
import { drawChart } from "./chart.js";
import { PIXEL_ACTIONS } from "./curves.js";
import { getColour } from "./styles.js";
import { getThemeColour } from "./theme.js";

const CHART_HEIGHT_PX = 250;

/** Draw the two curves that `host` holds as JSON in `data-interactions`. */
export function showInteractionChart(host) {
  const { title, objective, quantity, x, lines: [real, own], description } = JSON.parse(host.dataset.interactions);
  const render = () => drawChart(host, {
    lines: [
      { ...real, x, style: { colour: getColour(title), dash: [] } },
      { ...own, x, style: { colour: getThemeColour("control"), dash: [7, 4] } },
    ],
    xLabel: `fraction of pixels ${PIXEL_ACTIONS[objective]}`,
    yLabel: quantity,
    yRange: quantity === "probability" ? [-0.02, 1.02] : undefined,
    description,
    height: CHART_HEIGHT_PX,
  });
  document.addEventListener("theme", render);
  render();
}
