"""Builds the client table of docs/reference/clients.md. Arguments: RESULTS BROKER [DOCUMENT].

Each line of RESULTS has a client, its version, its exit code, its CODEC=RESULT pairs, how it read the codecs and its
output, separated by tabs. Exits with an error if a client did not produce, consume, report the refusal or read a codec
that it supports.
"""

import json
import sys

BEGIN, END = "<!-- written by make compatibility -->", "<!-- until here -->"
results, broker, *document = sys.argv[1:]


def yes(is_so):
    return "yes" if is_so else "**no**"


rows, failed = [], []
for line in open(results, encoding="utf-8"):
    client, version, code, codecs, through, said = line.rstrip("\n").split("\t", 5)
    codecs = dict(pair.split("=") for pair in codecs.split())
    # Every client has gzip, so a failed control for gzip means that the test program is broken.
    decoded = codecs["gzip"] == "yes" and "failed" not in codecs.values()
    exceptions = [f"{codec} {result}" for codec, result in codecs.items() if result != "yes"]
    compressed = ", ".join(filter(None, [yes(decoded), through, *exceptions]))
    try:
        said = json.loads(said)
    except ValueError:
        said = {"refusal": "", "read": ""}
    refusal, read = said["refusal"], said["read"].split()
    produced, consumed = code == "0", read == ["first", "last"]
    if "sizegate refused" in refusal:
        shown = "message"
    elif refusal:
        shown = "code only"
    else:
        shown = "**none**"
    after = said.get("after") or ("with a new producer" if said.get("is_dead") else yes("last" in read))
    rows.append(f"| {client} | {version} | {yes(produced)} | {yes(consumed)} | {shown} | {after} | {compressed} |")
    if not (produced and consumed and refusal and decoded):
        failed.append(f"{client} {version}")
table = "\n".join([
    f"Results with Kafka {broker}:", "",
    "| Client | Version | Produces | Consumes | Reports | Continues after a refusal | Reads redeemed batches |",
    "|---|---|---|---|---|---|---|", *rows,
])
print(table)
if document:
    text = open(document[0], encoding="utf-8").read()
    before, rest = text.split(BEGIN)
    with open(document[0], "w", encoding="utf-8") as out:
        out.write(f"{before}{BEGIN}\n{table}\n{END}{rest.split(END)[1]}")
if failed:
    sys.exit("these clients failed: " + ", ".join(failed))
