"""Open the report from disk in headless Chromium, and test its content, controls and accessibility.

These tests run only with `pytest -m browser`. They need the extra `browser`, and Chromium from the
system or from Playwright.
"""

import io
import re
import shutil
from dataclasses import replace
from pathlib import Path
from urllib.parse import parse_qs, quote

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.analysis.report import page as report
from tests.support import paper
from tests.support.files import encode, write_tar
from tests.support.summaries import summarize_with
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts

pytestmark = pytest.mark.browser

GRID, N_PLAYERS = {"_target_": "pixel_quorum.inference.players.patch_grid.PatchGrid", "grid": 4}, 16
SEARCH = {
    "_target_": "pixel_quorum.attribution.methods.subset.Subset",
    "score": {"_target_": "pixel_quorum.attribution.scores.target.Target"},
    "search": {"_target_": "pixel_quorum.attribution.searches.greedy.Greedy"},
}
RANDOM = "pixel_quorum.attribution.methods.random.Random"
METHODS = {
    "moxi": (SEARCH, 4.0),
    "gradcam": ({"_target_": "pixel_quorum.attribution.methods.gradcam.GradCam"}, 2.0),
    **{f"random_{seed}": ({"_target_": RANDOM, "seed": seed}, 1.0) for seed in (0, 1)},
}
KEYS = [f"photo {i:02}/é" for i in range(30)]
GROUP = "4 images called ant, like 0"
VIEWS = ("overview", "images", "mistakes", "failures", "provenance")
SETTINGS = {"subset": "all", "grid": 21, "resamples": 50, "confidence": 0.95, "seed": 0}


def build_curve_rows(method: str, seed: int, power: float) -> list[dict]:
    """Build curves that improve with `power`. Every sixth image is misclassified."""
    fraction_G, rows = np.linspace(0, 1, N_PLAYERS + 1), []
    for i, key in enumerate(KEYS):
        rng, is_mistake = np.random.default_rng([seed, i]), i % 6 == 0
        for objective in ("insertion", "deletion"):
            top = rng.uniform(0.5, 0.9)
            rises = objective == "insertion"
            y_G = 0.01 + top * (fraction_G ** (1 / power) if rises else (1 - fraction_G) ** power)
            top1_G = (y_G > 0.5) & ~(is_mistake & (fraction_G == (1 if rises else 0)))
            order_N, log_odds_G = rng.permutation(N_PLAYERS), np.log(y_G / (1 - y_G))
            rows.append(
                make_curve_row(key, method, method, objective=objective, n_players=N_PLAYERS)
                | {
                    "label": 1 + i % 3,
                    "target": 1 + i % 3,
                    "prediction": 1 + i % 3 + 7 * is_mistake,
                }
                | {"order": order_N.tolist(), "fraction": fraction_G.tolist()}
                | {"probability": y_G.tolist(), "log_odds": log_odds_G.tolist()}
                | {"top1": top1_G.tolist(), "flip": int(np.argmax(top1_G == rises))}
                | {"auc_probability": float(np.trapezoid(y_G, fraction_G))}
                | (
                    {"needed_as_group": 2, "needed_one_by_one": 5 + rises}
                    if method == "moxi"
                    else {}
                )
            )
    return rows


def read_aucs(method: str, objective: str) -> dict[str, float]:
    """Return the AUCs of the rows that the report is written from, without the failed row."""
    rows = build_curve_rows(method, [*METHODS].index(method), METHODS[method][1])
    rows = [row for number, row in enumerate(rows) if (method, number) != ("gradcam", 2)]
    return {row["key"]: row["auc_probability"] for row in rows if row["objective"] == objective}


@pytest.fixture(scope="module")
def report_url(tmp_path_factory) -> str:
    """Write a report with one failed row and 30 images, of which ten are in a chunk file."""
    folder = tmp_path_factory.mktemp("browser")
    rng = np.random.default_rng(0)
    noise = {f"{k}.png": rng.integers(0, 255, (56, 56, 3), dtype=np.uint8) for k in KEYS}
    members = {name: encode(Image.fromarray(n), "PNG") for name, n in noise.items()}
    write_tar(folder / "s.tar", members)
    data = {
        "_target_": "pixel_quorum.data.shards.Shards",
        "name": "toy",
        "shards": f"{folder}/s.tar",
        "class_names": "imagenet",
    }
    parts = []
    for seed, (method, (node, power)) in enumerate(METHODS.items()):
        entry = make_provenance(method, method, dataset=data, players=GRID, methods={method: node})
        rows = build_curve_rows(method, seed, power)
        if method == "gradcam":
            rows[2] |= {"status": "failed", "error": "the map is <constant>"}
        preprocessing = PREPROCESSING | {"input_size": [3, 56, 56]}
        parts.append((rows, entry | {"preprocessing": preprocessing}))
    run = write_parts(folder / "run", *parts)
    (summary,) = summarize_with(SETTINGS | {"out": run.out})
    section = replace(
        summary.build_section(len(KEYS)),
        image_groups={GROUP: [f"toy/s.tar/{k}" for k in (*KEYS[:3], "omitted")]},
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(report, "MAX_INLINE_IMAGES", 20)
        path = report.write_report(
            run, [section], confidence=0.95, notes=["a note"], tables=summary.document.tables
        )
    return f"file://{path}"


@pytest.fixture(scope="module")
def browser():
    api = pytest.importorskip("playwright.sync_api")
    with api.sync_playwright() as playwright:
        chromium = shutil.which("chromium") or shutil.which("chromium-browser")
        instance = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
        yield instance
        instance.close()


@pytest.fixture
def tab(browser, report_url, request):
    """A page that fails the test at the first console error."""
    options = getattr(request, "param", {"viewport": {"width": 1440, "height": 900}})
    context = browser.new_context(**options)
    page, errors = context.new_page(), []
    page.on("console", lambda m: errors.append(m.text) if m.type in ("error", "warning") else None)
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.goto(report_url)
    yield page
    context.close()
    assert errors == []


def navigate(tab, fragment: str) -> None:
    """Change the URL's fragment, and wait until the page has handled it."""
    tab.evaluate(
        """place => new Promise((done) => {
            const before = location.hash;
            addEventListener("hashchange", () => setTimeout(done), { once: true });
            location.hash = place;
            if (location.hash === before) done();
        })""",
        fragment,
    )


def read_canvas(tab, canvas: str, number: int = 0, differs_from: str = "") -> str:
    """Return the content of a canvas as soon as it is neither blank nor `differs_from`."""
    data_uri = tab.wait_for_function(
        """([where, number, but]) => {
            const canvas = document.querySelectorAll(where)[number];
            if (!canvas) return false;
            const blank = document.createElement("canvas");
            Object.assign(blank, { width: canvas.width, height: canvas.height });
            const seen = canvas.toDataURL();
            return seen !== blank.toDataURL() && seen !== but && seen;
        }""",
        arg=[canvas, number, differs_from],
    )
    return data_uri.json_value()


def read_url(tab) -> str:
    # Playwright's `url` lags behind replaceState, so ask the page itself.
    return tab.evaluate("location.href")


def open_image(tab, key: int = 0, query: str = "") -> None:
    name, rest = KEYS[key].split("/")
    parts = "/".join(f"{part}".replace(" ", "%20") for part in ("toy", "s.tar", name, rest))
    navigate(tab, f"#/image/{parts}{query}")
    tab.wait_for_selector(".stage canvas[data-k]")


SIZES = [
    {"viewport": {"width": width, "height": 900}, "color_scheme": scheme}
    for width in (1440, 390)
    for scheme in ("light", "dark")
]


@pytest.mark.parametrize("tab", SIZES, indirect=True)
def test_views_are_accessible_and_fit_the_screen(tab):
    axe = pytest.importorskip("axe_playwright_python.sync_playwright").Axe()

    def check(view: str) -> None:
        violations = axe.run(tab).response["violations"]
        serious = [v for v in violations if v["impact"] in ("serious", "critical")]
        assert serious == [], view
        widths = "[document.documentElement.scrollWidth, innerWidth]"
        assert (lambda page_width, screen_width: page_width <= screen_width)(
            *tab.evaluate(widths)
        ), view

    for view in VIEWS:
        navigate(tab, f"#/{view}")
        tab.wait_for_selector(f"#{view}.shown")
        tab.evaluate("document.querySelectorAll('details').forEach(one => one.open = true)")
        check(view)
    open_image(tab)
    check("image")
    # The checker must notice a planted violation.
    tab.evaluate("document.querySelector('.player input').removeAttribute('aria-label')")
    violations = axe.run(tab).response["violations"]
    assert any(v["impact"] in ("serious", "critical") for v in violations)


def test_overview_card_opens_the_decisive_step(tab):
    cards = tab.locator("[data-front] a")
    assert cards.count() == 8
    cards.first.scroll_into_view_if_needed()
    tab.wait_for_selector("[data-front] span:has-text(' of 16')")
    needed, probability = cards.first.locator("span").first.inner_text().split(", probability ")
    cards.first.click()
    tab.wait_for_selector(".stage canvas[data-k]")
    caption = tab.locator(".stage p").first.inner_text()
    assert caption.startswith(f"{needed} regions")
    at_step = caption.split("probability ")[1].split(",")[0]
    assert float(probability) == pytest.approx(float(at_step), abs=0.006)  # Two and three decimals.


def test_the_slider_changes_pictures_and_probabilities(tab):
    open_image(tab)
    slider, captions = tab.locator(".player input"), tab.locator(".stage p")
    # The view opens at the decisive step, not with two black images.
    match = re.match(
        r"(\d+) of 16 regions.*, the target is predicted$", captions.first.inner_text()
    )
    assert match and 0 < int(match[1]) < 16
    tab.keyboard.press("ArrowLeft")
    assert captions.first.inner_text().endswith(", the target is not predicted")
    slider.fill("0")
    before = [read_canvas(tab, ".stage canvas", side) for side in (0, 1)]
    slider.fill("5")
    for side in (0, 1):
        read_canvas(tab, ".stage canvas", side, differs_from=before[side])
    pattern = r"5 of 16 regions, 31% of the pixels shown: probability 0\.\d{3}"
    assert re.match(pattern, captions.first.inner_text())
    slider.focus()
    tab.keyboard.press("ArrowRight")
    assert captions.first.inner_text().startswith("6 of 16")
    tab.locator("h1:visible").click()
    tab.keyboard.press("ArrowLeft")
    tab.keyboard.press("ArrowLeft")
    assert captions.nth(1).inner_text().startswith("4 of 16") and "k=4" in read_url(tab)


def test_playback_stops_at_the_last_step(tab):
    open_image(tab, query="?k=13")
    tab.get_by_role("button", name="Play").click()
    tab.wait_for_selector('.stage canvas[data-k="16"]')
    tab.wait_for_function("document.querySelector('.player button').textContent === 'Play'")


def test_url_restores_the_selected_methods_and_step(tab):
    open_image(tab, 1, "?a=gradcam&b=random_1&o=deletion&q=log_odds&k=7")
    assert tab.get_by_label("order of", exact=True).input_value() == "gradcam"
    assert tab.get_by_label("compared with", exact=True).input_value() == "random_1"
    tab.get_by_label("order of", exact=True).select_option("moxi")
    url, caption = read_url(tab), tab.locator(".stage p").first.inner_text()
    assert caption.startswith("7 of 16 regions, 44% of the pixels hidden")
    tab.goto("about:blank")
    tab.goto(url)
    tab.wait_for_selector('.stage canvas[data-k="7"]')
    assert tab.get_by_label("order of", exact=True).input_value() == "moxi"
    assert tab.locator(".stage p").first.inner_text() == caption


def test_filters_choose_and_order_images(tab):
    navigate(tab, "#/images")
    count, cards = tab.locator("[data-count=images]"), tab.locator("[data-cards=images] > li")
    assert count.inner_text() == "30 of 30 images" and cards.count() == 24
    tab.get_by_role("button", name="Show more").click()
    assert cards.count() == 30
    form = tab.locator("[data-filters=images]")

    def find_filter(name: str):
        return form.get_by_label(name, exact=True)

    find_filter("prediction").select_option("wrong")
    assert count.inner_text() == "5 of 30 images"
    find_filter("class").select_option(label="goldfish (1)")
    assert count.inner_text() == "5 of 30 images" and "class=goldfish" in read_url(tab)
    find_filter("class").select_option("")
    find_filter("prediction").select_option("")
    find_filter("sort by").select_option("disagreement")
    first = cards.first.locator(".quiet").inner_text()
    aucs = [read_aucs(method, "insertion") for method in METHODS]
    spread = {key: np.ptp([own[key] for own in aucs if key in own]) for key in KEYS}
    assert first == max(spread, key=lambda key: spread[key])
    find_filter("name or class").fill("photo 07")
    assert count.inner_text() == "1 of 30 images"
    find_filter("method").select_option("gradcam")
    cards.first.locator("a").click()
    tab.wait_for_selector(".stage canvas[data-k]")
    assert tab.get_by_label("order of", exact=True).input_value() == "gradcam"


def test_images_in_a_chunk_are_loaded_from_beside_the_page(tab):
    assert tab.evaluate("document.querySelectorAll('script[src]').length") == 0
    open_image(tab, 29)
    assert (
        tab.evaluate("document.querySelector('script[src]').getAttribute('src')") == "images/1.js"
    )


def test_clicking_a_header_sorts_the_table_in_both_directions(tab):
    tab.evaluate("document.querySelectorAll('details').forEach(one => one.open = true)")
    table = tab.get_by_role("region", name="highest confidence").locator("table")
    head = table.locator("th", has_text="within 25 %")
    for direction in ("ascending", "descending"):
        head.get_by_role("button").click()
        assert head.get_attribute("aria-sort") == direction
        cells = table.locator("td:nth-child(2)").all_inner_texts()
        numbers = [float(cell.split()[0]) for cell in cells]
        assert numbers == sorted(numbers, reverse=direction == "descending")
        assert len(set(numbers)) == 3  # The two seeds of the random order share their row.


def test_the_first_screen_has_the_table_and_both_curves_side_by_side(tab):
    table = tab.locator(".result table").first
    assert "insertion AUC" in table.inner_text() and "deletion AUC" in table.inner_text()
    left, right = (plot.bounding_box() for plot in tab.locator(".curves .plot").all())
    assert left["y"] == right["y"] and left["x"] + left["width"] <= right["x"]
    assert table.bounding_box()["y"] < left["y"] and left["y"] + left["height"] <= 900


def test_interactions_are_drawn_and_link_to_their_images(tab):
    section = tab.get_by_role("region", name="Interactions", exact=True)
    insertion, deletion = section.locator("h3 + p").all_inner_texts()
    assert "needs a median of 2" in insertion and "saves 4.0 [4.0, 4.0]" in insertion
    assert "is lost after deleting" in deletion and "saves 3.0 [3.0, 3.0]" in deletion
    assert "redundant" not in section.inner_text()
    assert read_canvas(tab, "[data-interactions] canvas") != read_canvas(
        tab, "[data-interactions] canvas", 1
    )
    section.locator("[data-listed] a").first.click()
    tab.wait_for_selector(".stage canvas[data-k]")
    assert tab.get_by_label("order of", exact=True).input_value() == "moxi"


def test_curves_switch_between_quantities_and_images(tab):
    plot = tab.locator("[data-objective=deletion] .plot")
    labels = {plot.get_attribute("aria-label")}
    for name, value in (("quantity", "top1"), ("quantity", "log_odds"), ("images", "wrong")):
        tab.locator(".curves").get_by_label(name, exact=True).select_option(value)
        labels.add(plot.get_attribute("aria-label"))
    label = plot.get_attribute("aria-label")
    assert (
        label.startswith("log-odds of the target along deletion, misclassified: ")
        and len(labels) == 4
    )
    legend = tab.locator(".curves [data-objective=insertion] .legend button")
    assert [text.strip() for text in legend.all_inner_texts()] == [
        "moxi",
        "Grad-CAM",
        "Random (2 seeds)",
    ]
    before = read_canvas(tab, ".curves canvas")
    legend.first.click()
    assert legend.first.get_attribute("aria-pressed") == "false"
    read_canvas(tab, ".curves canvas", differs_from=before)


def test_each_metric_has_its_own_charts_and_replays(browser, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(2)
    paper.run("methods=[saliency,gradcam,controls]", "metrics=[regions,moxi,sparseness]")
    with browser.new_page() as page:
        errors = []
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(f"file://{tmp_path}/run/report/index.html")
        columns = [x.replace("\xa0", " ") for x in page.locator(".metrics th").all_inner_texts()]
        assert page.locator(".curves h3").all_inner_texts() == columns[1:5]
        quantities = page.locator(".curves").get_by_label("quantity", exact=True).all()
        assert [select.input_value() for select in quantities] == ["probability", "top1"]

        legend = page.locator(".curves .legend").first
        shown, hidden = (legend.locator(f"[aria-pressed={x}]") for x in ("true", "false"))
        best_control = page.locator(".metrics .control td").nth(1).inner_text().split("\n")[-1]
        assert {x.strip() for x in shown.all_inner_texts()} == {
            "Saliency",
            "Grad-CAM",
            best_control,
        }
        count_series = "x => x.parentNode.plot.series.slice(1).filter(y => y.show).length"
        assert legend.evaluate(count_series) == 3 * 3  # Each line has the two edges of its band.
        hidden.first.click()
        assert legend.evaluate(count_series) == 4
        quantities[0].select_option("log_odds")
        assert shown.count() == 4

        navigate(page, "#/images")
        methods = page.get_by_label("method", exact=True).locator("option").all_inner_texts()
        assert len(methods) == len(set(methods)) == 8 and not any("," in x for x in methods)
        page.locator("[data-cards=images] a").first.click()
        replayed = page.get_by_label("order of", exact=True)
        replayed.select_option(label="Saliency")
        page.get_by_label("curve", exact=True).select_option(index=3)
        assert replayed.locator("option:checked").inner_text() == "Saliency"
        assert replayed.locator("option").count() == 7 and errors == []


def test_links_open_their_views_and_images(tab):
    for link in tab.locator("nav a").all():
        fragment = link.get_attribute("href")
        link.click()  # This returns before the page has handled the click.
        tab.wait_for_selector(f'nav a[href="{fragment}"][aria-current="page"]')
        shown = tab.locator(".view.shown")
        assert shown.get_attribute("id") == fragment.removeprefix("#/")
        assert shown.locator("h1").is_visible()
    navigate(tab, "#/images?right=wrong")
    tab.locator("[data-cards=images] a").nth(1).click()
    tab.wait_for_selector(".stage canvas[data-k]")
    assert tab.locator("h1:visible").inner_text() == KEYS[6]
    tab.get_by_role("link", name="→").click()
    tab.wait_for_function(
        "key => document.querySelector('[data-title]').textContent === key", arg=KEYS[12]
    )
    navigate(tab, f"#/images?finding={quote(GROUP)}")
    assert tab.locator("[data-cards=images] > li").count() == 3
    assert tab.get_by_label("finding").input_value() == GROUP
    count = f"3 of the 4 images of “{GROUP}”. The report contains only 3 of them."
    assert tab.locator("[data-count=images]").inner_text() == count
    navigate(tab, "#/image/100%")
    assert tab.get_by_text("This report does not contain the image 100%").is_visible()
    navigate(tab, "#/image/toy/s.tar/none")
    assert tab.get_by_text("This report does not contain the image toy/s.tar/none").is_visible()
    navigate(tab, "#/mistakes")
    assert tab.locator("[data-cards=mistakes] > li").count() == 5
    tab.wait_for_function(
        "document.querySelector('[data-cards=mistakes]').textContent.includes('without the dark')"
    )
    navigate(tab, "#/failures")
    assert tab.locator(".view.shown").get_by_text("the map is <constant>").first.is_visible()


def test_dark_theme_persists_after_reload(tab):
    background_script = "getComputedStyle(document.body).backgroundColor"
    assert tab.evaluate(background_script) == "rgb(255, 255, 255)"
    tab.get_by_role("button", name="Dark colours").click()
    assert tab.evaluate(background_script) == "rgb(18, 22, 29)"
    tab.reload()
    assert tab.evaluate(background_script) == "rgb(18, 22, 29)"


def test_eight_columns_fit_a_laptop_and_all_pictures_have_one_size(browser, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(2)
    paper.run(
        "methods=[a_method_with_a_very_long_name=saliency,gradcam,controls]",
        "metrics=[regions,smdl_iclr,mask_pointing,mask_energy,average_drop,sparseness]",
        "curve_points=1",
    )
    for width in (1300, 400):
        with browser.new_page(viewport={"width": width, "height": 900}) as page:
            page.goto(f"file://{tmp_path}/run/report/index.html")
            assert page.locator(".metrics tbody tr").count() == 3
            assert page.evaluate("document.documentElement.scrollWidth") <= width
            fits = page.locator(".metrics").evaluate(
                "x => x.offsetWidth <= x.parentNode.clientWidth"
            )
            assert fits == (width == 1300)
            sizes = page.locator(".by-methods img").evaluate_all("all => all.map(x => x.width)")
            assert len(sizes) == 6
            assert max(sizes) - min(sizes) <= 1
            assert not re.search(r"pixel_steps|\w\(\w+=", page.locator("main").inner_text())


def open_card(tab, card) -> None:
    card.click()
    tab.wait_for_selector("#image.shown .stage canvas[data-k]")


def follow_next_link(tab, key: str) -> None:
    tab.locator("[data-place] [rel=next]").click()
    tab.wait_for_selector(f"[data-title]:text-is('{key}') ~ div .stage canvas[data-k]")


def read_choice(tab, label: str) -> str:
    menu = tab.locator("#image").get_by_label(label, exact=True)
    return menu.locator("option:checked").inner_text()


def test_the_cursor_reads_a_curve_between_its_points(tab):
    data = tab.evaluate("JSON.parse(document.getElementById('data').textContent)")
    curve = data["charts"][0]["curves"][0]
    assert 0.33 not in curve["x"]
    chart = tab.locator(".curves [data-objective=insertion]")
    box = chart.locator(".u-over").bounding_box()
    chart.locator(".u-over").hover(position={"x": 0.33 * box["width"], "y": 20})
    assert chart.locator(".cursor").inner_text().startswith("at 0.33\n")
    shown = re.findall(r"\d\.\d+", chart.locator(".cursor output").first.inner_text())
    expected = [np.interp(0.33, curve["x"], curve[name]) for name in ("mean", "low", "high")]
    assert list(map(float, shown)) == pytest.approx(expected, abs=0.0006)


def test_images_are_sorted_by_the_chosen_curve_which_the_replay_keeps(tab):
    navigate(tab, "#/images?method=gradcam&order=worst")
    keys = tab.locator("[data-cards=images] .quiet")
    for objective, sign in (("insertion", 1), ("deletion", -1)):
        tab.get_by_label("metric", exact=True).select_option(index=int(sign < 0))
        aucs = read_aucs("gradcam", objective)
        expected = sorted(aucs, key=lambda key: sign * aucs[key])
        assert keys.all_inner_texts() == expected[:24]
    card = tab.locator("[data-cards=images] a").first
    card.get_by_text(re.compile(rf"Grad-CAM, deletion AUC.* {aucs[expected[0]]:.3f}")).wait_for()
    open_card(tab, card)
    assert read_choice(tab, "curve").startswith("deletion")
    for label in ("order of", "compared with", "quantity", "curve"):
        tab.locator("#image").get_by_label(label, exact=True).focus()
        tab.keyboard.press("ArrowUp" if label == "curve" else "ArrowDown")
        assert tab.locator("select:focus").get_attribute("aria-label") == label
    labels = ("order of", "compared with", "quantity", "curve")
    chosen = [read_choice(tab, label) for label in labels]
    follow_next_link(tab, expected[1])
    assert [read_choice(tab, label) for label in labels] == chosen


def test_a_card_of_a_deletion_opens_the_deletion(tab):
    open_card(tab, tab.locator("[data-listed*=deletion] a").first)
    assert read_choice(tab, "curve").startswith("deletion")


def test_images_are_found_by_the_names_of_all_their_classes(tab):
    navigate(tab, "#/images")
    count = tab.locator("[data-count=images]")
    for text in ("Goldfish", "hen"):  # Five mistakes have the first label and that prediction.
        tab.get_by_label("name or class").fill(text)
        assert count.inner_text() == f"{10 if text == 'Goldfish' else 5} of 30 images"
    tab.get_by_label("name or class").fill("")
    tab.get_by_label("class", exact=True).select_option("hen (8)")
    assert count.inner_text() == "5 of 30 images"


@pytest.mark.parametrize("tab", SIZES[2:3], indirect=True)
def test_back_finds_the_list_unchanged_and_a_hidden_replay_rests(tab):
    navigate(tab, "#/images")
    tab.get_by_role("button", name="Show more").click()
    cards = tab.locator("[data-cards=images] a")
    cards.nth(26).scroll_into_view_if_needed()
    cards.nth(26).get_by_text("AUC").wait_for()
    cards.nth(26).evaluate("x => x.addEventListener('click', () => (window.left = scrollY))")
    open_card(tab, cards.nth(26))
    tab.get_by_role("button", name="Play").click()
    tab.go_back()
    tab.wait_for_selector("#images.shown")
    assert cards.count() == 30
    assert tab.evaluate("scrollY") == pytest.approx(tab.evaluate("window.left"), abs=100)
    assert tab.evaluate("window.left") > 1000
    assert tab.locator(".player button").text_content() == "Play"
    tab.get_by_role("button", name="Dark colours").click()
    assert read_url(tab).endswith("#/images")


def test_next_stays_among_the_mistakes(tab):
    navigate(tab, "#/mistakes")
    open_card(tab, tab.locator("[data-cards=mistakes] a").first)
    follow_next_link(tab, KEYS[6])
    assert tab.get_by_role("link", name="all mistakes").get_attribute("href") == "#/mistakes"


def test_hidden_patches_are_hatched(tab):
    open_image(tab, query="?k=0")
    read_canvas(tab, ".stage canvas")
    row = tab.locator(".stage canvas").first.evaluate(
        "x => [...x.getContext('2d').getImageData(0, 0, 56, 1).data]"
    )[::4]
    assert min(row[::4]) > max(row[2::4]) + 15  # Whatever the photograph shows below them.


@pytest.fixture(scope="module")
def sweep_folder(tmp_path_factory) -> Path:
    """Run two grids with estimated curves, a control, and a metric without a curve."""
    folder = tmp_path_factory.mktemp("sweep")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        paper.create_project(3)
        methods = "methods=[almost_flat,saliency,gradcam]"
        metrics = "metrics=[imputed,mask_energy]"
        paper.run("-m", "players.grid=3,4", "masking=zero,blur", methods, metrics, "curve_points=2")
    return folder / "run"


@pytest.fixture
def sweep_tab(tab, sweep_folder):
    tab.goto(f"file://{sweep_folder}/report/index.html")
    return tab


def test_tables_protocol_and_commands_can_be_copied(sweep_tab, sweep_folder):
    tab = sweep_tab
    tab.context.grant_permissions(["clipboard-read", "clipboard-write"])

    def copy(button) -> str:
        handle = button.element_handle()
        handle.click()
        tab.wait_for_function("x => x.textContent === 'Copied'", arg=handle)
        return tab.evaluate("navigator.clipboard.readText()")

    assert "↑ means that higher is better" in tab.locator("#overview").inner_text()
    assert "Imputed means" in tab.locator("#overview").inner_text()
    files = tab.locator("[data-table=results]")
    assert copy(files.get_by_role("button")) == (sweep_folder / "tables/results.tex").read_text()
    with tab.expect_download() as download:
        files.get_by_role("link").click()
    csv_file = sweep_folder / "tables" / download.value.suggested_filename
    assert Path(download.value.path()).read_bytes() == csv_file.read_bytes()
    assert copy(tab.get_by_text("Copy the protocol").first).startswith("We evaluated ")
    navigate(tab, "#/provenance")
    assert copy(tab.get_by_text("Copy the commands")) == tab.get_by_label("commands").inner_text()


def test_the_cards_of_a_sweep_name_their_cell_and_open_it(sweep_tab):
    tab = sweep_tab
    navigate(tab, "#/images")
    card = tab.locator("[data-cards=images] a").first
    card.get_by_text(
        re.compile(r"^(Saliency|Grad-CAM)\b.* \(.+\), .*energy.* \d\.\d{3}")
    ).wait_for()
    assert tab.get_by_label("sort by").is_visible()
    metrics = tab.get_by_label("metric", exact=True)
    names = [x for x in metrics.locator("option").all_inner_texts() if "deletion" in x]
    for grid in (3, 4):
        name = next(name for name in names if re.search(rf"grid=?{grid}", name))
        metrics.select_option(name)
        assert not tab.get_by_label("sort by").count()  # Estimates rank no single images.
        card.get_by_text(re.compile(rf"grid=?{grid}")).wait_for()
        open_card(tab, card)
        assert read_choice(tab, "curve") == name
        assert not read_choice(tab, "compared with").startswith("Flat")
        assert f" of {grid**2} regions hidden" in tab.locator(".stage p").first.inner_text()
        assert "energy" in tab.get_by_role("region", name="scores of this").first.inner_text()
        tab.go_back()


def test_a_sweep_fits_a_phone_and_its_menus_a_laptop(sweep_tab):
    tab = sweep_tab
    navigate(tab, "#/images")
    is_cut = """x => {
        const copy = x.cloneNode(true);
        copy.style = "position: absolute; max-width: none; width: auto";
        x.after(copy);
        return copy.offsetWidth > x.offsetWidth + 1;
    }"""
    assert not tab.get_by_label("metric", exact=True).evaluate(is_cut)
    tab.reload()
    tab.set_viewport_size({"width": 390, "height": 800})
    tab.evaluate("document.querySelectorAll('details').forEach(one => one.open = true)")
    for view in ("images", "overview"):
        navigate(tab, f"#/{view}")
        tab.wait_for_function("document.documentElement.scrollWidth <= 390", timeout=5000)


RECORD_CANVAS_TEXTS = """
    const fillText = CanvasRenderingContext2D.prototype.fillText;
    window.canvasTexts = [];
    CanvasRenderingContext2D.prototype.fillText = function (...values) {
        canvasTexts.push([this.canvas, parseFloat(this.font.match(/[\\d.]+px/))]);
        fillText.apply(this, values);
    };
"""
MEASURE_TEXTS = """place => {
    const getSize = (x) => parseFloat(getComputedStyle(x).fontSize) * getScale(x.getScreenCTM?.());
    const getScale = (matrix) => (matrix ? Math.hypot(matrix.a, matrix.b) : 1);
    const texts = document.querySelectorAll(`${place} :is(text, th, td, caption, .legend button)`);
    const painted = canvasTexts.filter(([canvas]) => canvas.isConnected && canvas.closest(place));
    return [
        ...[...texts].map(getSize),
        ...painted.map(([canvas, size]) => (size * canvas.clientWidth) / canvas.width),
    ];
}"""
FIND_CUT_TEXTS = """() => [...document.querySelectorAll(".drawn text")].filter((text) => {
    const [box, frame] = [text, text.closest("svg")].map((x) => x.getBoundingClientRect());
    return box.left < frame.left - 1 || box.right > frame.right + 1;
}).map((text) => text.textContent)"""
FIRST_PLOTS, COST_PLOTS = (f"[aria-labelledby={name}-title]" for name in ("parameters", "costs"))


@pytest.fixture(scope="module")
def wide_sweep_folder(tmp_path_factory) -> Path:
    """Run six cells over two other settings, with a search and a long name."""
    folder = tmp_path_factory.mktemp("wide_sweep")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        paper.create_project(3)
        paper.run(
            *("-m", "masking=blur", "masking.sigma=0.5,4,40", "model.weights=first.pth,second.pth"),
            f"methods=[moxi_fast,{'a_long_name_' * 5}=saliency]",
            *("metrics=[regions]", "players.grid=3"),
        )
    return folder / "run"


@pytest.mark.parametrize("tab", SIZES[2:3], indirect=True)
@pytest.mark.parametrize("folder", ["sweep_folder", "wide_sweep_folder"])
def test_no_chart_of_a_sweep_has_small_text_on_a_phone(tab, report_url, folder, request):
    tab.add_init_script(RECORD_CANVAS_TEXTS)

    def check(url: str, *places: str) -> None:
        tab.goto("about:blank")
        tab.goto(url)
        tab.evaluate("document.querySelectorAll('details').forEach(one => one.open = true)")
        tab.wait_for_function("![...document.querySelectorAll('.curves')].some(x => !x.firstChild)")
        for place in ("#overview", *places):
            assert min(tab.evaluate(MEASURE_TEXTS, place)) >= 10, place
        assert tab.evaluate(FIND_CUT_TEXTS) == []
        assert tab.evaluate("document.documentElement.scrollWidth") <= 390

    check(report_url, "[data-interactions] .plot", ".bars")
    url = f"file://{request.getfixturevalue(folder)}/report/index.html"
    check(url, FIRST_PLOTS, COST_PLOTS, ".heatmap", ".curves .plot")
    tab.add_style_tag(content=".drawn svg { width: 250px }")  # The measure must notice this.
    assert min(tab.evaluate(MEASURE_TEXTS, FIRST_PLOTS)) < 10


def test_the_plots_of_a_sweep_have_marks_and_name_their_cells(tab, wide_sweep_folder):
    tab.goto(f"file://{wide_sweep_folder}/report/index.html")
    texts = tab.locator(f"{FIRST_PLOTS} svg").first.locator("text").all_text_contents()
    assert "MoXI (fast)†" in texts and any("AUC" in text and "‡" in text for text in texts)
    assert not any("name" in text and "†" in text for text in texts)
    titles = tab.locator(f"{COST_PLOTS} summary").all_inner_texts()
    assert len(set(titles)) == len(titles) > 1


@pytest.mark.parametrize("tab", SIZES[3:], indirect=True)
def test_a_wide_table_keeps_its_first_column_and_a_heatmap_is_dark(sweep_tab):
    sweep_tab.set_viewport_size({"width": 280, "height": 800})  # The table fits a usual phone.
    box = sweep_tab.locator("#cells-part .scroll").first
    assert box.evaluate("x => (x.scrollLeft = 20, x.scrollLeft)") == 20
    assert box.locator("td").first.bounding_box()["x"] == box.bounding_box()["x"]
    sweep_tab.evaluate("document.querySelectorAll('details').forEach(one => one.open = true)")
    picture = Image.open(io.BytesIO(sweep_tab.locator(".heatmap").first.screenshot()))
    assert np.mean(picture.convert("L")) < 100


def test_a_method_of_another_cell_keeps_the_curve(sweep_tab):
    tab = sweep_tab
    navigate(tab, "#/images")
    methods, metrics = (tab.get_by_label(name, exact=True) for name in ("method", "metric"))
    methods.select_option(index=1)
    names = metrics.locator("option").all_inner_texts()
    (before,) = metrics.select_option(next(name for name in names if "deletion" in name))
    methods.select_option(index=methods.locator("option").count() - 1)
    assert "deletion" in metrics.input_value() and metrics.input_value() != before
    assert parse_qs(read_url(tab).partition("?")[2])["metric"] == [metrics.input_value()]


def test_the_cursor_of_a_replay_reads_the_nearest_step(tab):
    open_image(tab, query="?a=moxi&o=insertion")
    area = tab.locator(".replayed .u-over")
    area.hover(position={"x": 0.07 * area.bounding_box()["width"], "y": 20})
    stored = build_curve_rows("moxi", 0, METHODS["moxi"][1])[0]["probability"][1]
    assert tab.locator(".replayed .cursor output").first.inner_text() == f"{stored:.3f} at step 1"


@pytest.mark.parametrize("tab", SIZES[2:3], indirect=True)
def test_the_cursor_moves_nothing_and_the_focus_stays_below_the_header(tab):
    height = tab.locator("#overview").bounding_box()["height"]
    tab.locator(".curves .u-over").first.hover()
    assert tab.locator(".curves .cursor").first.is_visible()
    assert tab.locator("#overview").bounding_box()["height"] == height
    previous, following = tab.locator(".curves .legend button").all()[:2]
    following.focus()
    previous.evaluate("x => scrollBy(0, x.getBoundingClientRect().top - 10)")
    tab.keyboard.press("Shift+Tab")
    assert previous.bounding_box()["y"] >= tab.locator("header").bounding_box()["height"]


def test_a_search_ignores_outer_spaces_and_a_step_is_a_whole_number(tab):
    navigate(tab, "#/images")
    tab.get_by_label("name or class").fill(" goldfish ")
    assert tab.locator("[data-count=images]").inner_text() == "10 of 30 images"
    open_image(tab, query="?k=2.5")
    assert tab.locator(".stage p").first.inner_text().startswith("3 of 16 regions, 19%")


@pytest.mark.parametrize("tab", SIZES[2:3], indirect=True)
def test_a_sweep_of_maskings_starts_with_its_verdict_and_replays_each_method_once(
    tab, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    paper.create_project(3)
    paper.run("-m", "masking=zero,blur", "methods=[saliency,random_0]", "metrics=[imputed]")
    tab.goto(f"file://{tmp_path}/run/report/index.html")
    verdict = tab.locator("#overview-part .verdict").first.bounding_box()
    assert verdict["y"] + verdict["height"] < tab.viewport_size["height"]
    area = tab.locator(".curves .u-over").first
    area.hover()
    plot, readout = area.bounding_box(), tab.locator(".curves .cursor").first.bounding_box()
    assert readout["y"] >= plot["y"] + plot["height"]
    navigate(tab, "#/images")
    open_card(tab, tab.locator("[data-cards=images] a").first)
    offered = tab.get_by_label("compared with").locator("option").all_inner_texts()
    assert sorted(offered) == ["Random", "Saliency"]
