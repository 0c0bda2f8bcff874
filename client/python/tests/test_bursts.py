"""Many requests at once, with the default pool."""
import concurrent.futures
import uuid

from database import effects

BURST = 80


def test_burst_does_not_stall(service, keyed):
    service.handle(lambda context: context.write(uuid.uuid4()))
    with concurrent.futures.ThreadPoolExecutor(BURST) as clients:
        statuses = list(clients.map(lambda _: service.post(keyed).status, range(BURST)))
    assert (statuses, len(effects())) == ([201] * BURST, BURST)
