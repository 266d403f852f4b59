"""The page in a real browser, with a simulated cluster. Writes pictures to build/screenshots."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
import pytest_asyncio

from cli.tests.browser import Browser, started
from cli.tests.web.slow_link import slow_link
from weave_cli.web import drawing
from weave_cli.web.recorder import Recorder
from weave_cli.web.server import Server
from weave_cli.web.testing import simulated
from weave_cli.web.testing.simulated import WORKLOADS, SimulatedCluster
from weave_runtime.testing.waiting import eventually

# Finds faults that keep people with disabilities from using a page.
AXE = Path(__file__).parents[3] / "build" / "front-end" / "node_modules" / "axe-core" / "axe.min.js"
KEY = "secret"

pytestmark = [
    # One browser serves all tests, because its start takes seconds.
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.slow,
]


@dataclass(frozen=True)
class Opened:
    """A page, and the cluster that it shows."""

    browser: Browser
    cluster: SimulatedCluster
    port: int


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser() -> AsyncIterator[Browser]:
    async with started() as running:
        yield running


@contextlib.asynccontextmanager
async def opened(
    browser: Browser, nodes: int, workloads: Mapping[str, tuple[str, int]] = WORKLOADS
) -> AsyncIterator[Opened]:
    """Fails at the end if the console has errors, or if the page loaded anything from elsewhere."""
    cluster = SimulatedCluster(nodes, workloads=workloads)
    recorder = Recorder(cluster)
    async with Server(0, KEY, cluster, recorder) as server:
        recording = asyncio.create_task(recorder.run())
        address = f"http://127.0.0.1:{server.port}/{KEY}/"
        await browser.open(address)
        await browser.resize(1400, 900)
        await browser.until("document.querySelectorAll('.node').length")
        try:
            yield Opened(browser, cluster, server.port)
            elsewhere = [
                each
                for each in browser.requests
                if not each.startswith((address, "data:", "blob:"))
            ]
            assert (browser.errors, elsewhere) == ([], [])
        finally:
            await browser.close()
            recording.cancel()


def text_of(selector: str) -> str:
    return f"document.querySelector({selector!r}).textContent"


async def test_isolated_node_appears_and_recovers(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        await page.browser.picture("3-nodes")
        page.cluster.isolate(2)
        await page.browser.until(f"{text_of('.summary')}.includes('1 unreachable')")
        await page.browser.picture("3-nodes-one-isolated")
        page.cluster.heal()
        await page.browser.until(f"!{text_of('.summary')}.includes('unreachable')")
        await page.browser.picture("3-nodes-healed")


async def test_page_loads_through_a_link_that_delays_and_drops(browser: Browser) -> None:
    async with (
        opened(browser, 3) as page,
        slow_link(page.port, delay_s=0.2, is_lossy=True) as port,
    ):
        await browser.close()
        await browser.open(f"http://127.0.0.1:{port}/{KEY}/")
        await browser.until("document.body?.innerText.includes('Loading')")
        await browser.until("document.querySelectorAll('.node').length")
        page.cluster.isolate(2)
        await browser.until(f"{text_of('.summary')}.includes('1 unreachable')")

        assert not await browser.evaluate("document.body.innerText.includes('Loading')")
        assert await browser.evaluate("getComputedStyle(document.body).margin") == "0px"
        await browser.close()
        await browser.open("data:,")


async def test_large_cluster_fits_in_both_colour_schemes(browser: Browser) -> None:
    async with opened(browser, 300) as page:
        page.cluster.isolate(7)
        page.cluster.cut(0, 1)
        await page.browser.until("document.querySelector('#node-7.bad')")
        await page.browser.picture("300-nodes-light")
        await page.browser.prefer("dark")
        await page.browser.picture("300-nodes-dark")
        overflow = "document.documentElement.scrollWidth - document.documentElement.clientWidth"

        assert await page.browser.evaluate("document.querySelectorAll('.node').length") == 300
        assert await page.browser.evaluate(overflow) == 0


@pytest.mark.parametrize("nodes", [3, 300])
async def test_page_fits_a_phone(browser: Browser, nodes: int) -> None:
    async with opened(browser, nodes) as page:
        page.cluster.cut(0, 1)
        await page.browser.resize(400, 800)
        await page.browser.until("document.querySelector('.node.fair')")
        await page.browser.picture(f"{nodes}-nodes-phone")
        sizes = """[...document.querySelectorAll('.node')]
            .map((node) => node.getBoundingClientRect())
            .map(({ width, height }) => Math.min(width, height))"""
        outside = """[...document.querySelectorAll('section, header')]
            .filter((part) => part.getBoundingClientRect().right > 400).length"""

        # Smaller ones are hard to read and to hit.
        assert min(await page.browser.evaluate(sizes)) > 16
        assert await page.browser.evaluate(outside) == 0


async def test_search_leads_to_the_node_of_a_pod(browser: Browser) -> None:
    async with opened(browser, 300) as page:
        pod = list(page.cluster.pods())[-1]
        await page.browser.evaluate(
            f"""{{
                const form = document.querySelector('.find');
                form.elements.text.value = {pod.addresses[0]!r};
                form.requestSubmit();
            }}"""
        )
        await page.browser.until("document.querySelector('[aria-label=Found] button')")
        await page.browser.evaluate("document.querySelector('[aria-label=Found] button').click()")

        await page.browser.until("document.querySelector('#node-299').ariaSelected === 'true'")


async def test_keyboard_moves_between_rows_of_tiles(browser: Browser) -> None:
    async with opened(browser, 300) as page:
        await page.browser.evaluate("document.querySelector('.tiles').focus()")
        await page.browser.press("ArrowDown")
        await page.browser.until("document.querySelector('#node-0').ariaSelected === 'false'")
        places = """[0, 1].map((row) => [...document.querySelectorAll('.node')].filter(
            (node) => row === 0 || node.ariaSelected === 'true')[0].offsetLeft)"""

        first, selected = await page.browser.evaluate(places)

        assert first == selected


async def test_keyboard_reaches_the_reason_of_a_denied_connection(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        focused = "document.activeElement"

        async def go_to(condition: str) -> None:
            while not await page.browser.evaluate(f"Boolean({condition})"):
                await page.browser.press("Tab")

        await go_to(f"{focused}.innerText === 'Show'")
        await page.browser.press("Enter")
        await page.browser.until("document.querySelector('.verdict.bad')")
        await go_to(f"{focused}.matches('.verdict.bad')")
        await page.browser.press("Enter")

        await page.browser.until("document.querySelector('pre')?.innerText.includes('fails')")


async def test_keyboard_selects_a_node(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        await page.browser.evaluate("document.querySelector('.map').focus()")
        await page.browser.press("ArrowRight")

        await page.browser.until("document.querySelector('#node-1').ariaSelected === 'true'")
        await page.browser.until(
            "[...document.querySelectorAll('h2')].some((e) => e.innerText === 'n2')"
        )


async def test_slider_shows_an_earlier_state(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        await page.browser.until(
            "document.querySelector('.time input').max > document.querySelector('.time input').min"
        )
        page.cluster.isolate(2)
        await page.browser.until("document.querySelector('.node.bad')")
        await page.browser.evaluate(
            """{
                const slider = document.querySelector('.time input');
                slider.value = slider.min;
                slider.dispatchEvent(new Event('input'));
            }"""
        )

        await page.browser.until("!document.querySelector('.node.bad')")
        await page.browser.until("document.querySelector('.past')")
        await page.browser.picture("earlier-state")
        await page.browser.evaluate("document.querySelector('.past button').click()")
        await page.browser.until("document.querySelector('.node.bad')")


async def test_event_leads_to_the_state_at_its_time(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        page.cluster.isolate(2)
        await page.browser.until("document.querySelector('[aria-label=Events] button')")
        page.cluster.heal()
        await page.browser.until("!document.querySelector('.node.bad')")
        fault = "[...document.querySelectorAll('[aria-label=Events] button')].at(-1)"
        await page.browser.evaluate(f"{fault}.click()")

        await page.browser.until("document.querySelector('header:has(.past) + main .node.bad')")


async def test_filter_leaves_only_blocked_connections(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        cells = (
            "[...document.querySelectorAll('.matrix td')].map((cell) => cell.innerText).join('')"
        )
        await page.browser.until(f"{cells}.includes('✕') && /(^|[^✕ \\d])\\d/.test({cells})")
        await page.browser.evaluate("document.querySelector('.filter [type=checkbox]').click()")

        await page.browser.until(f"/^✕ \\d+ blocked$/.test({cells})")
        await page.browser.picture("blocked-connections")


async def test_many_namespaces_stay_readable(browser: Browser) -> None:
    teams = {f"team-{n}/app": (f"team-{n + 1}/app", 80) for n in range(40)}
    async with opened(browser, 30, teams) as page:
        pairs = "document.querySelector('[aria-label=\"Connections between namespaces\"]')"
        await page.browser.until(f"{pairs}?.querySelectorAll('tbody tr').length > 12")
        await page.browser.evaluate("document.querySelector('.ports button:not([type])').click()")
        await page.browser.until("document.querySelector('[name=namespace]')")
        await page.browser.evaluate(
            """{
                const [first, second] = document.querySelectorAll('[name=namespace]');
                [first.value, second.value] = ['team-38', 'team-39'];
                second.dispatchEvent(new Event('change'));
            }"""
        )
        await page.browser.until("document.querySelectorAll('.matrix [scope=row]').length === 3")
        await page.browser.picture("many-namespaces")

        assert "team-39/app" in await page.browser.evaluate(text_of(".matrix"))


async def test_denied_cell_of_the_matrix_gives_its_reason(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        await page.browser.evaluate("document.querySelector('.ports button:not([type])').click()")
        await page.browser.until("document.querySelector('.verdict.bad')")
        await page.browser.evaluate("document.querySelector('.verdict.bad').click()")
        await page.browser.until("document.querySelector('.answer')")
        await page.browser.until("document.querySelector('pre')?.innerText.includes('fails')")
        await page.browser.picture("policies")

        assert "NetworkPolicy shop/db" in await page.browser.evaluate(text_of(".answer"))


@pytest.mark.parametrize("nodes", [3, 30])
async def test_page_is_accessible_in_both_colour_schemes(browser: Browser, nodes: int) -> None:
    async with opened(browser, nodes) as page:
        page.cluster.isolate(2)
        page.cluster.cut(0, 1)
        await page.browser.until(
            "document.querySelector('.node.bad') && document.querySelector('.matrix')"
        )
        await page.browser.evaluate("document.querySelector('.ports button:not([type])').click()")
        await page.browser.until("document.querySelector('.verdict.bad')")
        await page.browser.evaluate("document.querySelector('.verdict.bad').click()")
        await page.browser.evaluate(f"{AXE.read_text()}; 0")
        faults = []
        for scheme in ("light", "dark"):
            await page.browser.prefer(scheme)
            faults += await page.browser.evaluate(
                """axe.run().then(({ violations }) => violations.flatMap(
                    ({ help, nodes }) => nodes.map((node) => `${help}: ${node.html}`)))"""
            )

        assert faults == []


async def test_page_waits_for_the_first_state(browser: Browser) -> None:
    cluster = SimulatedCluster(3)
    recorder = Recorder(cluster)
    async with Server(0, KEY, cluster, recorder) as server:
        await browser.open(f"http://127.0.0.1:{server.port}/{KEY}/")
        await eventually(lambda: sum(each.endswith("/now/0") for each in browser.requests) >= 2)
        recorder.record(await cluster.cluster())
        await browser.until("document.querySelectorAll('.node').length === 3")

        assert browser.errors == []
        await browser.close()


async def test_long_names_are_short_and_distinct(browser: Browser) -> None:
    expected = {
        ("n1", "n2", "n10"): ["n1", "n2", "n10"],
        ("worker-10.example", "worker-12.example"): ["10", "12"],
        ("a.north", "a.south"): ["north", "south"],
        ("database", "web"): ["data…", "web"],
    }
    async with opened(browser, 1) as page:
        call = "import('./names.js').then((names) => names.shortNames({}, 5))"
        found = {names: await page.browser.evaluate(call.format([*names])) for names in expected}

        assert found == expected


async def test_a_domain_name_is_examined_and_stays_text(browser: Browser) -> None:
    name = "<img src=x>.example.org"
    async with opened(browser, 3) as page:
        await page.browser.evaluate(
            f"""{{
                const form = document.querySelector('[aria-label="One connection"]');
                form.elements.from.value = 'ci/job';
                form.elements.to.value = {name!r};
                form.requestSubmit();
            }}"""
        )
        await page.browser.until("document.querySelector('.answer pre')")

        assert f"ci/job -> {name} port 443" in await page.browser.evaluate(text_of(".answer pre"))
        assert not await page.browser.evaluate("document.images.length")


async def test_map_of_a_node_shows_rules_and_keeps_names_as_text(browser: Browser) -> None:
    name = "shop/<img src=x onerror=alert(1)>"
    async with opened(browser, 3, WORKLOADS | {name: ("shop/db", 5432)}):
        await browser.until("document.querySelector('.talks .box')")
        await browser.click(".talks .arrow.blocked")
        assert "ingress denied" in await browser.evaluate(text_of('[aria-label="Arrow"]'))
        await browser.click('[aria-label="Arrow"] > button')
        await browser.click('.talks .box[data-name="shop"]')
        await browser.click('.talks .arrow[aria-label^="shop/web to shop/cart"]')

        assert "app: web" in await browser.evaluate(text_of('[aria-label="Arrow"] pre'))
        assert name.removeprefix("shop/") in await browser.evaluate(text_of(".talks"))
        assert await browser.evaluate("document.querySelectorAll('img').length") == 0


async def test_map_may_be_the_first_thing_that_is_drawn(browser: Browser, monkeypatch) -> None:
    answer, is_drawn, has_map = Server._answer, asyncio.Event(), asyncio.Event()

    async def pods_come_late(server, question):
        if question[0] in ("pods", "flows"):
            await is_drawn.wait()
        elif question == ["now", "0"]:
            await has_map.wait()
        elif question[0] == "workloads":
            asyncio.get_running_loop().call_later(1, has_map.set)
        return await answer(server, question)

    monkeypatch.setattr(Server, "_answer", pods_come_late)
    async with opened(browser, 3):
        is_drawn.set()
        await browser.until("document.querySelector('.talks .box')")
        assert await browser.evaluate("document.querySelectorAll('.talks .box').length") == 3


async def test_nothing_runs_out_of_its_card(browser: Browser) -> None:
    async with opened(browser, 3):
        await browser.until("document.querySelector('.minutes figcaption')")
        right = "document.querySelector('.ring table').getBoundingClientRect().right"
        edge = "document.querySelector('.ring').getBoundingClientRect().right"
        tops = "[...document.querySelector('.minutes figcaption').children].map((e) => e.offsetTop)"

        assert await browser.evaluate(f"{right} <= {edge}")
        assert len(set(await browser.evaluate(tops))) == 1


IN_WINDOW = "(({ top, bottom }) => top >= 0 && bottom <= innerHeight)(%s.getBoundingClientRect())"


def submit(form: str, **values: object) -> str:
    return f"""{{
        const form = document.querySelector({form!r});
        for (const [name, value] of Object.entries({values})) form.elements[name].value = value;
        form.requestSubmit();
    }}"""


async def test_header_says_that_a_hanging_server_left_stale_data(
    browser: Browser, monkeypatch
) -> None:
    answer, may_answer = Server._answer, asyncio.Event()

    async def hanging(server, question):
        await may_answer.wait()
        return await answer(server, question)

    async with opened(browser, 3):
        await browser.evaluate("scrollTo(0, 9999)")
        monkeypatch.setattr(Server, "_answer", hanging)
        await browser.until("/is \\d+ s old/.test(document.querySelector('.lost')?.innerText)")

        assert await browser.evaluate(IN_WINDOW % "document.querySelector('.lost')")
        assert not await browser.evaluate("document.querySelector(':is(header, .map) .good')")
        assert "No problem" not in await browser.evaluate(text_of("header"))
        await browser.picture("stale")
        may_answer.set()
        await browser.until("document.querySelector('header:not(:has(.lost)) .good')")
        browser.errors.clear()


async def test_dead_services_leave_no_node_reachable(browser: Browser, monkeypatch) -> None:
    async with opened(browser, 3) as page:
        last = replace(await page.cluster.cluster(), silent=("gossip", "router"))
        monkeypatch.setattr(page.cluster, "cluster", lambda: asyncio.sleep(0, last))
        await browser.until("document.querySelector('.lost')")

        assert "no answer from gossip, router" in await browser.evaluate(text_of("header"))
        assert await browser.evaluate("document.querySelectorAll('.node.unknown').length") == 2
        assert "Lost" not in await browser.evaluate(text_of("main"))


async def test_notice_of_the_past_stays_in_sight(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        page.cluster.isolate(2)
        await browser.until("document.querySelector('[aria-label=Events] button')")
        await browser.evaluate("document.querySelector('[aria-label=Events] button').click()")
        await browser.until("/\\d s ago/.test(document.querySelector('.past')?.innerText)")
        await browser.evaluate("scrollTo(0, 9999)")

        assert await browser.evaluate(IN_WINDOW % "document.querySelector('.past')")
        assert "does not follow the slider" in await browser.evaluate(text_of(".screen"))


async def test_node_that_is_cut_off_is_one_problem_of_no_other_node(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        page.cluster.isolate(2)
        await browser.until("document.querySelector('.node.bad')")

        assert "1 problem" in await browser.evaluate(text_of(".summary"))
        assert await browser.evaluate("document.querySelectorAll('.node.good').length") == 2


async def test_further_problems_are_counted(browser: Browser) -> None:
    async with opened(browser, 10) as page:
        for number in range(2, 9):
            page.cluster.cut(1, number)

        await browser.until("document.querySelector('summary')?.innerText === '4 more problems'")


async def test_matrix_follows_a_new_policy(browser: Browser, monkeypatch) -> None:
    async with opened(browser, 3) as page:
        await browser.resize(1366, 768)
        await browser.evaluate(submit(".ports"))
        await browser.until("document.querySelector('.verdict.bad')")
        pod = next(each.name for each in page.cluster.pods() if each.name.startswith("shop/db"))
        monkeypatch.setattr(simulated, "_DENIED", ("shop/web", pod))

        await browser.until("document.querySelector('.verdict.fair')")
        await browser.evaluate("document.querySelector('.verdict.fair').click()")
        await browser.until("document.querySelector('[aria-label=Reason] pre')")
        await browser.picture("policies-some")
        assert f"to {pod} is denied" in await browser.evaluate(text_of("[aria-label=Reason]"))
        hidden = "((e) => e.scrollWidth - e.clientWidth)(document.querySelector('.answer pre'))"
        assert await browser.evaluate(hidden) == 0
        await browser.press("Escape")
        await browser.until("!document.querySelector('[aria-label=Reason]')")


async def test_cell_does_not_keep_the_verdict_of_an_earlier_click(browser: Browser) -> None:
    async with opened(browser, 3) as page:
        page.cluster.most_verdicts = 10
        await browser.evaluate(submit(".ports"))
        await browser.until("document.querySelector('.verdict.empty')")

        await browser.evaluate("document.querySelector('.verdict.empty').click()")

        await browser.until("document.querySelector('[aria-label=Reason] strong.good')")
        await browser.until("document.querySelector('.verdict.empty[aria-pressed=true]')")


async def test_each_pair_of_a_large_namespace_is_on_some_page(browser: Browser) -> None:
    async with opened(browser, 30, {f"shop/w{n:02}": ("shop/w00", 80) for n in range(19)}):
        await browser.evaluate(submit(".ports"))
        await browser.until("document.querySelector('[name=Columns]')")
        await browser.evaluate(
            """{
                const pages = document.querySelector('[name=Columns]');
                pages.value = 1;
                pages.dispatchEvent(new Event('change'));
            }"""
        )

        await browser.until("document.querySelector('[aria-label^=\"shop/w00 to shop/w18\"]')")


async def test_map_says_some_and_keeps_its_choices(browser: Browser, monkeypatch) -> None:
    monkeypatch.setattr(drawing, "_is_partial", lambda link: bool(link.blocked))
    async with opened(browser, 3):
        await browser.until("document.querySelector('.talks .box')")
        await browser.click('.talks .box[data-name="shop"]')
        await browser.click(".talks .arrow.blocked")
        assert "(41) some" in await browser.evaluate(text_of(".arrow.blocked"))
        assert "only some of the pods" in await browser.evaluate(text_of("[aria-label=Arrow]"))
        await browser.press("Escape")
        assert not await browser.evaluate("document.querySelector('[aria-label=Arrow]')")

        await browser.call("Page.navigate", url=await browser.evaluate("location.href"))
        await browser.until("document.querySelector('.talks .box')")
        assert await browser.evaluate("!!document.querySelector('.box[data-name=\"shop/db\"]')")


async def test_workload_that_everything_calls_stays_readable(browser: Browser) -> None:
    callers = {f"team-{n // 10}/w{n}": ("shop/db", 80) for n in range(300)}
    async with opened(browser, 3, callers):
        await browser.resize(1366, 768)
        await browser.until("document.querySelector('.talks .box')")
        for name in ("shop", "shop/db"):
            await browser.click(f'.talks .box[data-name="{name}"]')
        await browser.picture("map-hub", is_whole=False)

        assert await browser.evaluate("document.querySelectorAll('.talks .box').length") == 301
        assert await browser.evaluate("document.querySelector('.talks svg').getScreenCTM().a") > 0.7
        assert await browser.evaluate(
            IN_WINDOW % "document.querySelector('.box[aria-pressed=true]')"
        )


async def test_click_on_the_ring_selects_the_owner(browser: Browser) -> None:
    async with opened(browser, 3):
        await browser.until("document.querySelector('.talks .box')")
        await browser.evaluate("document.querySelector('.ring').scrollIntoView({block: 'center'})")
        x, y = await browser.middle(".ring svg")
        for kind in ("mousePressed", "mouseReleased"):
            await browser.mouse(kind, x - 76, y, button="left", clickCount=1)

        await browser.until("document.querySelector('#node-2').ariaSelected === 'true'")
