import pytest
from meshnode.testing import Harness
from shop import cart, checkout, stock


@pytest.fixture
def mesh():
    with Harness(cart, stock, checkout, faults=True, now="2030-01-01T10:00Z") as mesh:
        yield mesh


@pytest.mark.parametrize("number", range(50))
def test_a_cart_starts_empty_and_takes_an_item(mesh, number):
    mesh.call("cart.Add", "alice", {"item": f"tea-{number}"})
    assert mesh.entity(cart, "alice").state() == {"items": [f"tea-{number}"]}


@pytest.mark.parametrize("level", range(47))
def test_a_reservation_lowers_the_stock(mesh, level):
    mesh.entity(stock, "tea").set_state({"level": level})
    mesh.call("cart.Add", "alice", {"item": "tea"})
    mesh.settle()
    assert mesh.entity(stock, "tea").state() == {"level": level - 1}


def test_a_checkout_reminds_after_30_days(mesh):
    run = mesh.workflow(checkout, "order-1")
    run.start({"user": "alice"})
    assert run.result() == "reminded"


def test_the_stock_rises_daily(mesh):
    mesh.call("stock.Open", "tea")
    mesh.advance("30d")
    assert mesh.entity(stock, "tea").state() == {"level": 30}


def test_a_cart_expires(mesh):
    mesh.call("cart.Add", "alice", {"item": "tea"})
    mesh.advance("30d")
    assert not mesh.entity(cart, "alice").exists()
