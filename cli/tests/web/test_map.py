"""The map of `kubectl weave web` in a real browser. Writes pictures to build/screenshots.

map-32-1600-opened.png is docs/pictures/workloads.png.
"""

import contextlib

import pytest
import pytest_asyncio

from cli.tests.browser import started
from cli.tests.web import applications
from cli.tests.web.plugin import serving
from cli.tests.web.test_page import AXE, text_of

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.slow]

WELL_KNOWN = applications.well_known()
CLUSTERS = {
    "32": (WELL_KNOWN, 32, "argocd"),
    "30x10": (applications.teams(30, 10), 300, "search-2"),
    "5x60": (applications.teams(5, 60), 300, "search-1"),
}
DETAILS = '[aria-label="Arrow"]'
SCALE = "document.querySelector('.talks svg').getScreenCTM().a"
# What spoils the picture, by kind.
FAULTS = """(() => {
    const place = (each) => each.getBoundingClientRect();
    const within = (a, b) =>
        a.left >= b.left - 1 && a.right <= b.right + 1 &&
        a.top >= b.top - 1 && a.bottom <= b.bottom + 1;
    const apart = (a, b) =>
        a.right < b.left + 2 || b.right < a.left + 2 ||
        a.bottom < b.top + 2 || b.bottom < a.top + 2;
    const all = [...document.querySelectorAll('.talks [role=button]')];
    const picture = place(document.querySelector('.talks svg')), places = all.map(place);
    const window = new DOMRect(0, 0, innerWidth, innerHeight);
    const named = (is) => all.filter(is).map((each) => each.ariaLabel);
    return {
        beyond: named((_, at) => !within(places[at], picture) || !within(places[at], window)),
        cut: named((each) => [...each.querySelectorAll('text')].some((text) =>
            text.textContent.includes('…') || place(text).width > place(each.children[0]).width)),
        covered: named((_, at) => places.slice(at + 1).some((other) => !apart(places[at], other))),
    };
})()"""
NO_FAULTS = {"beyond": [], "cut": [], "covered": []}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser():
    async with started() as running:
        yield running


@contextlib.asynccontextmanager
async def opened(browser, folder, edges=WELL_KNOWN, size=(1600, 1000), **parts):
    """Fails at the end if the console has errors."""
    async with serving(folder, edges, **parts) as plugin:
        await browser.open("about:blank")
        await browser.resize(*size)
        await browser.call("Page.navigate", url=plugin.address)
        try:
            await browser.until("document.querySelector('.talks .box')")
            yield
            assert browser.errors == []
        finally:
            await browser.close()


async def labels(browser, selector):
    found = f"[...document.querySelectorAll('.talks {selector}')]"
    return await browser.evaluate(f"{found}.map((each) => each.dataset.name ?? each.ariaLabel)")


def box(name):
    return f'.talks .box[data-name="{name}"]'


@pytest.mark.parametrize("size", [(1600, 1000), (1366, 768)], ids=["desktop", "laptop"])
@pytest.mark.parametrize("name", CLUSTERS)
async def test_map_fits_the_window_and_a_click_opens_a_namespace(browser, tmp_path, name, size):
    edges, workloads, namespace = CLUSTERS[name]
    pods = {e for each in edges for e in (each.source, each.destination) if e.kind == "pod"}
    members = {f"{namespace}/{each.name}" for each in pods if each.namespace == namespace}
    picture = f"map-{name}-{size[0]}"
    async with opened(browser, tmp_path, edges, size):
        await browser.picture(f"{picture}-closed", is_whole=False)
        closed = await labels(browser, ".box.pod")
        assert sorted(closed) == sorted({each.namespace for each in pods})
        assert await browser.evaluate(FAULTS) == NO_FAULTS
        assert await browser.evaluate(SCALE) >= 0.75

        await browser.click(box(namespace))
        await browser.picture(f"{picture}-opened", is_whole=False)
        faults = await browser.evaluate(FAULTS)
        assert set(await labels(browser, ".box.pod")) == {*closed, *members} - {namespace}
        assert (members & {*faults["beyond"]}, faults["cut"], faults["covered"]) == (set(), [], [])
        assert await browser.evaluate(SCALE) >= 0.7

        await browser.click(f'.talks .title[data-name="{namespace}"]')
        assert await labels(browser, ".box.pod") == closed

        await browser.click(".zoom button")
        await browser.picture(f"{picture}-all", is_whole=False)
        blocked = {(e.source, e.destination.domain or e.destination) for e in edges if e.blocked}
        assert len(await labels(browser, ".box.pod")) == workloads
        assert len(await labels(browser, ".arrow:is(.blocked, .excused)")) == len(blocked)
        assert await browser.evaluate(FAULTS) == NO_FAULTS


async def test_mouse_and_buttons_pan_and_zoom(browser, tmp_path):
    async with opened(browser, tmp_path):
        x, y = await browser.middle(box("argocd"))
        first = await browser.evaluate(SCALE)

        await browser.drag(box("argocd"), 120, -40)
        assert await browser.middle(box("argocd")) == pytest.approx((x + 120, y - 40), abs=1)

        await browser.mouse("mouseWheel", x + 120, y - 40, deltaX=0, deltaY=-100)
        await browser.until(f"{SCALE} > {first * 1.3}")
        assert await browser.middle(box("argocd")) == pytest.approx((x + 120, y - 40), abs=1)

        wheeled = await browser.evaluate(SCALE)
        await browser.click('[aria-label="Zoom in"]')
        assert await browser.evaluate(SCALE) > wheeled
        await browser.click('[aria-label="Zoom out"]')
        assert await browser.evaluate(SCALE) == pytest.approx(wheeled, abs=0.01)

        await browser.click('[aria-label="Fit"]')
        assert await browser.middle(box("argocd")) == pytest.approx((x, y), abs=1)


async def test_keyboard_opens_closes_pans_and_zooms(browser, tmp_path):
    state = "[document.activeElement.dataset.name, document.activeElement.ariaExpanded]"
    async with opened(browser, tmp_path):
        for _ in range(50):
            if (await browser.evaluate(state))[0] != "argocd":
                await browser.press("Tab")
        await browser.press("Enter")
        assert await browser.evaluate(state) == ["argocd", "true"]
        await browser.press("Enter")
        assert await browser.evaluate(state) == ["argocd", "false"]

        (x, y), first = await browser.middle(box("argocd")), await browser.evaluate(SCALE)
        await browser.press("ArrowRight")
        assert await browser.middle(box("argocd")) == pytest.approx((x - 80, y), abs=1)
        await browser.press("+")
        assert await browser.evaluate(SCALE) > first


async def test_only_an_arrow_that_a_policy_blocks_has_a_command(browser, tmp_path):
    line = "kubectl weave policy allow monitoring/alertmanager-main events.pager.example 443"
    async with opened(browser, tmp_path):
        await browser.click('.talks .arrow.blocked[aria-label^="monitoring "]')
        await browser.click(".command button")
        await browser.picture("map-blocked", is_whole=False)
        assert await browser.evaluate("document.querySelectorAll('.command').length") == 1
        assert (await browser.evaluate("getSelection().toString()")).strip() == line

        await browser.click(f"{DETAILS} > button")
        await browser.click(".talks .arrow.excused")
        await browser.picture("map-excused", is_whole=False)
        told = await browser.evaluate(text_of(DETAILS))
        assert "Service argocd/argocd-redis had no ready pod" in told
        assert not await browser.evaluate(
            f"document.querySelector('{DETAILS} :is(.command, .bad)')"
        )


async def test_workload_of_a_large_map_shows_its_arrows_alone(browser, tmp_path):
    name = "search-1/search-api-gateway-0"
    async with opened(browser, tmp_path, CLUSTERS["5x60"][0]):
        await browser.click(box("search-1"))
        await browser.mouse("mouseMoved", *await browser.middle(box(name)))
        await browser.until("document.querySelector('.talks .dimmed')")
        await browser.picture("map-touched", is_whole=False)
        await browser.click(box(name))
        await browser.picture("map-one-workload", is_whole=False)

        shown = await labels(browser, ".arrow")
        assert shown
        assert all(name in each for each in shown)
        assert await browser.evaluate(FAULTS) == NO_FAULTS


async def test_partial_map_says_so_above_the_picture_and_is_accessible(browser, tmp_path):
    async with opened(browser, tmp_path, size=(1366, 768), refused=["agent-n3"]):
        await browser.picture("map-partial", is_whole=False)
        assert "1 node: n3." in await browser.evaluate(text_of(".partial"))
        assert (await browser.middle(".partial"))[1] < (await browser.middle(".talks"))[1]
        assert await browser.evaluate(FAULTS) == NO_FAULTS

        await browser.click(box("argocd"))
        await browser.evaluate(f"{AXE.read_text()}; 0")
        for scheme in ("light", "dark"):
            await browser.prefer(scheme)
            found = (
                "axe.run('.screen').then(({ violations }) => violations.flatMap((e) => e.nodes))"
            )
            assert await browser.evaluate(found) == []


async def test_every_small_map_gets_a_layout(browser, tmp_path):
    """Few boxes have many arrows between them, in both directions and of all kinds."""
    tried = """(async () => {
        const { folded } = await import('./folding.js'), { placed } = await import('./layout.js');
        let seed = 1;
        const below = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
        const kinds = ['pod', 'pod', 'pod', 'pod', 'outside', 'client', 'node'], faults = [];
        for (let round = 0; round < 300; round++) {
            const boxes = Array.from({ length: 2 + below(9) }, (_, at) => {
                const kind = kinds[at && below(7)];
                return { kind, name: `b${at}`, namespace: kind === 'pod' ? `n${below(3)}` : '' };
            });
            const arrows = Array.from({ length: 1 + below(20) }, () => ({
                source: below(boxes.length), destination: below(boxes.length),
                is_blocked: !below(2), is_excused: !below(2),
                ports: [{ port: '80', connections: below(2), blocked: 1 }],
            }));
            const open = new Map(['n0', 'n1', 'n2'].map((name) => [name, !below(2)]));
            const shown = folded({ drawing: { boxes, arrows }, open });
            try {
                const map = placed(shown.boxes, shown.arrows, { width: 1500, height: 700 });
                const places = [...map.boxes, ...map.groups, ...map.arrows.filter((e) => e.width)];
                const numbers = places.map((e) => e.x + e.y) + map.arrows.map((e) => e.path);
                if (`${numbers} ${map.width + map.height}`.includes('NaN')) faults.push(round);
            } catch (error) {
                faults.push(`${round}: ${error}`);
            }
        }
        return faults;
    })()"""
    async with opened(browser, tmp_path):
        assert await browser.evaluate(tried) == []
