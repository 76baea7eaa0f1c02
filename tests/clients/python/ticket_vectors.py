"""Runs examples/read_tickets.py on test vectors in the format of docs/reference/ticket-format.md.

Usage: ticket_vectors.py FILE

Prints one JSON line per case, with the result, the value and the keys that were read from the store.
"""

import base64
import json
import sys
from pathlib import Path
from typing import Any

from read_tickets import Reader, TicketError


def run(vectors: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    """Redeems one case's ticket from a store that records its reads."""
    reads: list[str] = []

    def store(key: str, max_bytes: int) -> bytes | None:
        reads.append(key)
        content = vectors["objects"].get(key)
        return None if content is None else base64.b64decode(content)[:max_bytes]

    trust = [entry for entry in vectors["trust"] if entry["topic"] == case["topic"]]
    reader = Reader(
        cluster_id=vectors["cluster"],
        topic=case["topic"],
        keys={key_id: secret.encode() for key_id, secret in vectors["keys"].items()},
        stores=dict.fromkeys([vectors["store"], *vectors["earlier_stores"]], store),
        trusted_origins=[(entry["origin_cluster"], entry["origin_topic"]) for entry in trust],
    )
    try:
        value = reader.redeem(case["ticket"].encode(), [("x-claim-check", case["header"].encode())])
    except TicketError as error:
        return {"result": error.result, "error": str(error), "reads": reads}
    return {"result": "value", "value": value and value.decode(), "reads": reads}


def main() -> None:
    vectors = json.loads(Path(sys.argv[1]).read_bytes())
    for case in vectors["cases"]:
        print(json.dumps(run(vectors, case)))


if __name__ == "__main__":
    main()
