"""The web API. It has no state, so any worker can answer a repeated request."""

import os

from flask import Flask, request
from flask.typing import ResponseReturnValue

import diarchy
from machine import Shop

# After any other error the order may exist, even if this attempt has not happened.
FINAL_STATUS = {"invalid": 400, "refused": 409, "skipped": 409}

app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 4096
shop = diarchy.Client.from_env().group(os.environ.get("SHOP_GROUP", "shop"))


@app.post("/buyers/<buyer>/orders")
def buy(buyer: str) -> ResponseReturnValue:
    match request.headers.get("Idempotency-Key"), request.get_json(silent=True):
        case key, {"item": str(item), "quantity": int(quantity)} if key:
            # All buyers share this service's identity, so each needs a prefix for their keys.
            buy_once = shop.typed(Shop.buy, idempotency_key=f"buy/{buyer}/{key}")
            try:
                return {"id": buy_once(buyer, item, quantity)}, 201
            except diarchy.Error as error:
                if error.code != "key_reused":
                    raise
                return earlier_order(buyer, item, quantity, error.index)
    return {"code": "invalid", "message": "send an Idempotency-Key header, and JSON with item and quantity"}, 400


def earlier_order(buyer: str, item: str, quantity: int, number: int) -> ResponseReturnValue:
    """A command with this key and other bytes was executed. It may be this very order, sent by another release."""
    order = shop.typed(Shop.order_of)(buyer, number)
    if order and (order.item, order.quantity) == (item, quantity):
        return {"id": order.id}, 201
    message = "an earlier request with this key was executed: check your orders before you order again"
    return {"code": "key_reused", "message": message, "order": order}, 422


@app.get("/buyers/<buyer>/orders")
def orders(buyer: str) -> ResponseReturnValue:
    return {"orders": shop.typed(Shop.orders)(buyer)}


@app.errorhandler(diarchy.Error)
def failed(error: diarchy.Error) -> ResponseReturnValue:
    if status := FINAL_STATUS.get(error.code):
        return {"code": error.code, "message": error.message}, status
    app.logger.warning("%s", error)
    return {"code": error.code, "message": "repeat the request with the same key"}, 503, {"Retry-After": "1"}
