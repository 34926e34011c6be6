"""The planner of ACME orders over months of virtual time, against an authority that counts as Let's Encrypt does."""

from collections import Counter
from itertools import pairwise

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from orchestra.features.ingress.control.certificates import plan, rate_limits
from orchestra.features.ingress.control.certificates.plan import CurrentCertificate, WantedCertificate
from orchestra.features.ingress.control.certificates.rate_limits import DAY, HOUR, WEEK

START = 1_800_000_000
A, B = "a.example.org", "b.example.org"


class World:
    """Secrets, a ledger and an authority. broken: hosts whose validation fails. ahead: of our clock."""

    def __init__(self, life=90 * DAY):
        self.now, self.life, self.ahead = START, life, 0
        self.records, self.held, self.broken, self.addresses = {}, {}, set(), ["192.0.2.1"]
        self.orders, self.issued, self.failed = [], [], []

    def write(self, changes):
        merged = self.records | changes
        self.records = {key: each for key, each in merged.items() if each and each.keep >= self.now}

    def wanted(self, hosts, secret="tls", namespace="a"):
        return WantedCertificate(namespace, secret, frozenset(hosts), "https://ca", self.held.get(secret))

    def step(self, hosts, secret="tls", namespace="a", dies=False):
        """Plans, and makes the attempt if one is due. dies: the leader does, before the Secret is written."""
        wanted = self.wanted(hosts, secret, namespace)
        decided = plan.plan_order(wanted, self.records, self.now)
        if not decided.order:
            return decided
        if getattr(self.records.get(wanted.order_key), "names", ()) != decided.order:
            self.write(plan.record_order_start(wanted, decided.order, "key", self.records, self.now))
            self.orders.append(self.now)
            if bad := self.broken & set(decided.order):
                self.failed += [(self.now, host) for host in bad]
                blamed = dict.fromkeys(bad, ("refused", self.addresses))
                self.write(plan.record_order_failure(wanted, blamed, self.records, self.now))
                return decided
            self.issued.append((self.now, decided.order))
        if not dies:
            begins = self.now - self.ahead
            held = CurrentCertificate(
                frozenset(decided.order), "https://ca", begins, begins + self.life, f"k.{len(self.issued)}"
            )
            self.held[secret] = held
            self.write(plan.record_renewal_time(self.records, held, None, self.ahead, self.now))
            self.write(plan.record_issued(wanted, held, self.records, self.now))
        return decided

    def suggest(self, start, end, secret="tls"):
        """The authority suggests a window of renewal through ARI, in seconds from now."""
        window = self.now + start, self.now + end
        self.write(plan.record_renewal_time(self.records, self.held[secret], window, 0, self.now))

    def run(self, hosts, seconds, each_time=lambda: None):
        end = self.now + seconds
        while self.now < end:
            decided = self.step(hosts)
            assert decided.order or decided.next_at > self.now
            self.now = min(decided.next_at, end) or self.now
            each_time()


def fits_bucket(times, most, seconds):
    """Whether a token bucket allows these uses: between any two, at most `most` plus what it has refilled."""
    return all(
        last - first + 1 <= most + (times[last] - times[first]) * most / seconds
        for last in range(len(times))
        for first in range(last)
    )


@pytest.mark.parametrize("life", [60, DAY, 160 * HOUR, 90 * DAY])
def test_a_certificate_of_any_life_is_renewed_shortly_before_two_thirds(life):
    world = World(life)
    world.run([A], 20 * life)
    times = [at for at, _ in world.issued]
    gaps = [later - earlier for earlier, later in pairwise(times)]
    assert len(gaps) >= 29
    assert all(0.6 * life <= gap <= life * 2 / 3 for gap in gaps)
    assert len(set(gaps)) > 1


@pytest.mark.parametrize("ahead", [400 * DAY, -400 * DAY])
def test_a_wrong_clock_neither_hurries_nor_delays_renewals(ahead):
    world = World()
    world.ahead = ahead
    world.run([A], 200 * DAY)
    assert len(world.issued) == 4


def test_a_certificate_that_has_expired_in_a_long_sleep_is_renewed_once():
    world = World()
    world.run([A], DAY)
    world.now += 300 * DAY
    world.run([A], DAY)
    assert [at - START for at, _ in world.issued] == [0, 301 * DAY]


def test_the_authority_may_move_a_renewal_but_not_past_the_end():
    held = CurrentCertificate(frozenset([A]), "https://ca", 0, 9000, "k.1")
    assert 7000 <= plan.renewal_time(held, (7000, 7500)) < 7500
    assert 100 <= plan.renewal_time(held, (100, 200)) < 200
    assert plan.renewal_time(held, (0, 9000)) >= 4500
    assert plan.renewal_time(held, (20000, 30000)) == 8100
    noted = plan.record_renewal_time({}, held, (7000, 7500), 0, 10)
    assert plan.record_renewal_time(noted, held, (7000, 7500), 0, 5000) == {}


def test_a_secret_that_is_deleted_in_a_loop_gets_five_certificates_a_week():
    world = World()
    world.run([A], 4 * WEEK, world.held.clear)
    times = [at for at, _ in world.issued]
    assert len(times) == 5 + 19
    assert times[5] == START + WEEK // 5 + 1
    assert fits_bucket(times, 5, WEEK)
    assert world.step([A]).problems == ["the limit of 5 certificates for the same hosts in a week is reached"]


def test_a_host_that_never_works_is_tried_once_a_day_in_the_end():
    world = World()
    world.broken = {A}
    world.run([A], 100 * DAY)
    times = [at - START for at, _ in world.failed]
    assert times[:4] == [0, 30, 150, 630]
    assert times[-1] - times[-2] == DAY
    assert len(times) < 110


def test_a_host_without_an_address_is_tried_less_often_but_still_tried():
    world = World()
    world.broken, world.addresses = {A}, []
    world.run([A], HOUR)
    assert len(world.failed) == 3
    world.broken = set()
    world.run([A], 2 * HOUR)
    assert len(world.issued) == 1


def test_a_bad_new_host_keeps_the_old_ones_neither_from_a_certificate_nor_from_renewals():
    world = World()
    world.broken = {B}
    world.run([A, B], 100 * DAY)
    assert [hosts for _, hosts in world.issued] == [(A,), (A,)]
    assert world.issued[0][0] == START
    assert world.step([A, B]).problems == ["refused"]
    world.broken = set()
    world.run([A, B], DAY + 1)
    assert world.held["tls"].hosts == {A, B}


def test_a_host_that_breaks_stays_in_the_certificate_until_shortly_before_its_end():
    world = World()
    world.run([A, B], DAY)
    world.broken = {B}
    world.run([A, B], 85 * DAY)
    assert world.issued == [(START, (A, B)), (START + 81 * DAY, (A,))]


def test_a_removed_host_and_another_directory_each_give_a_new_certificate():
    world = World()
    world.run([A, B], DAY)
    world.run([A], DAY)
    assert world.held["tls"].hosts == {A}
    assert plan.plan_order(world.wanted([A])._replace(issuer="https://other"), {}, world.now).order == (A,)


def test_an_order_is_resumed_and_counted_once():
    world = World()
    for _ in range(20):
        assert world.step([A], dies=True).order == (A,)
    world.run([A], DAY)
    assert (len(world.orders), len(world.issued), len(world.held)) == (1, 1, 1)


def test_new_names_of_a_domain_wait_but_renewals_and_other_domains_do_not():
    world = World(life=3 * DAY)
    for number in range(60):
        last = world.step([f"n{number}.example.org"], f"s{number}")
    assert len(world.issued) == 50
    assert last.next_at == START + WEEK // 50 + 1
    assert world.step(["example.net"], "other").order
    assert plan.plan_order(
        world.wanted(["x.example.org"])._replace(is_limited=False), world.records, world.now
    ).order
    # The same hosts again count only as duplicates, however young their last certificate is.
    world.held.clear()
    assert all(world.step([f"n{number}.example.org"], f"s{number}").order for number in range(50))
    world.now = last.next_at
    assert world.step(["n50.example.org"], "s50").order
    assert not world.step(["n51.example.org"], "s51").order


@pytest.mark.parametrize(
    ("host", "domain"),
    [
        ("a.b.example.org", "example.org"),
        ("www.example.co.uk", "example.co.uk"),
        ("co.uk", "co.uk"),
        ("www.mine.duckdns.org", "mine.duckdns.org"),
        ("www.shop.other.kobe.jp", "shop.other.kobe.jp"),
        ("www.city.kobe.jp", "city.kobe.jp"),
        ("www.shop.xn--55qx5d.cn", "shop.xn--55qx5d.cn"),
        ("www.xn--99999999999.unlisted", "xn--99999999999.unlisted"),
    ],
)
def test_the_registered_domain_follows_the_public_suffix_list(host, domain):
    assert rate_limits.registered_domain(host) == domain


def test_the_sites_below_a_public_suffix_share_no_limit():
    world = World()
    assert all(world.step([f"www.n{number}.co.uk"], f"s{number}").order for number in range(60))


def exhausted():
    """Returns a world in which the limits of duplicates and of example.org are used up."""
    world = World()
    for _ in range(5):
        world.held.clear()
        world.step([A])
    for number in range(50):
        world.step([f"n{number}.example.org"], f"s{number}")
    return world


@pytest.mark.parametrize("hosts", [[A], [A, B]])
@pytest.mark.parametrize("window", [(-HOUR, -HOUR // 2), (600, 1200)])
def test_a_renewal_that_the_authority_requests_is_exempt_from_its_limits(hosts, window):
    world = exhausted()
    world.now += 60
    world.suggest(*window)
    asked_at, before = world.now, len(world.issued)
    world.run(hosts, HOUR)
    ((at, ordered),) = world.issued[before:]
    assert ordered == tuple(hosts)
    assert max(window[0], 0) <= at - asked_at <= max(window[1] - 1, 0)


def test_only_an_order_that_replaces_the_certificate_is_exempt():
    world = exhausted()
    world.suggest(-HOUR, -1)
    assert not world.step([B]).order
    assert not plan.plan_order(
        world.wanted([A])._replace(issuer="https://other"), world.records, world.now
    ).order


def test_a_request_for_a_renewal_overrides_only_an_earlier_retry_after():
    world = World()
    world.step([A])
    key = plan.order_wait_key(world.wanted([A, B]))
    world.write(plan.record_delay(key, "rate limited", 6 * DAY, world.records, world.now))
    world.now += HOUR
    world.suggest(-HOUR, -1)
    refused_again = world.records | plan.record_delay(key, "rate limited", DAY, world.records, world.now)
    assert plan.plan_order(world.wanted([A, B]), refused_again, world.now).next_at == world.now + DAY + 1
    assert world.step([A, B], dies=True).order
    assert key not in world.records


def test_a_window_that_moves_a_little_into_the_past_is_noticed():
    world = World()
    world.run([A], 60 * DAY - 5 * DAY)
    world.suggest(10 * HOUR, 11 * HOUR)
    world.suggest(-HOUR, -1)
    assert world.step([A]).order


def test_an_authority_that_always_requests_a_renewal_causes_no_endless_loop():
    world = World()
    world.run([A], DAY, lambda: world.suggest(-HOUR, -1))
    assert len(world.issued) == 1 + 10 + 9


def test_one_namespace_cannot_use_up_the_orders_of_all():
    world, counts = World(), Counter()
    for namespace in "abcd":
        for number in range(120):
            name = f"{namespace}{number}"
            counts[namespace] += bool(world.step([f"{name}.org"], name, namespace).order)
    assert counts == {"a": 100, "b": 100, "c": 100, "d": 0}


def test_only_our_own_waits_can_be_ended():
    world = World()
    key = plan.order_wait_key(world.wanted([A]))
    world.write(plan.record_delay(key, "broken", 0, world.records, START))
    assert world.step([A]) == plan.OrderPlan(next_at=START + 5, problems=["broken"])
    world.write(plan.end_waits([key], world.records, START))
    assert plan.plan_order(world.wanted([A]), world.records, START).order
    world.write(plan.record_delay(key, "busy", 2 * DAY, world.records, START))
    world.write(plan.end_waits([key], world.records, START))
    assert world.step([A]).next_at == START + 2 * DAY + 1


_ACTS = st.tuples(
    st.sampled_from([0, 0, 0, 40, 600, HOUR, DAY]),
    st.sets(st.sampled_from([A, B]), min_size=1),
    st.sampled_from(["tls", "other"]),
    st.sampled_from(["", "delete", "delete", "hurry", "hurry", "die", "break"]),
)


@settings(max_examples=40, phases=[Phase.generate])
@given(st.lists(_ACTS, min_size=40, max_size=80))
def test_no_user_and_no_death_of_a_leader_exceeds_the_limits(acts):
    world = World()
    for seconds, hosts, secret, act in acts:
        world.now += seconds
        if act == "delete":
            world.held.clear()
        elif act == "hurry":
            world.write(plan.end_waits(list(map(plan.host_wait_key, hosts)), world.records, world.now))
        elif act == "break":
            world.broken ^= {B}
        world.step(hosts, secret, dies=act == "die")
    assert fits_bucket([at for at, _ in world.failed], 5, HOUR)
    for hosts in {hosts for _, hosts in world.issued}:
        assert fits_bucket([at for at, each in world.issued if each == hosts], 5, WEEK)
