"""A web application that waits for the recipe's Celery task."""

import tasks

import diarchy


def application(request, respond):
    seat, buyer = request["PATH_INFO"].split("/")[2:]
    try:
        status, text = "200 OK", tasks.buy.delay(int(seat), buyer).get()
    except diarchy.Refused as refusal:
        status, text = "409 Conflict", str(refusal)
    respond(status, [])
    return [text.encode()]
