"""Try random clusters, and list the failing seeds by cause."""

import argparse
from functools import partial

from tests.faults.state_machine.search import COMMAND, play, search

parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
parser.add_argument("--clusters", type=int, default=100, help="how many to try")
parser.add_argument("--first", type=int, default=0, help="the first seed")
parser.add_argument("--processes", type=int, default=1, help="how many play at once")
parser.add_argument("--replay", type=int, metavar="SEED", help="tell all that happens in one")
arguments = parser.parse_args()
if arguments.replay is not None:
    outcome = play(arguments.replay, in_detail=True)
    print(outcome.story)
    raise SystemExit(outcome.cause is not None)
seeds = range(arguments.first, arguments.first + arguments.clusters)
raise SystemExit(bool(search(seeds, partial(print, flush=True), processes=arguments.processes)))
