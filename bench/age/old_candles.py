"""`python -m bench.age.old_candles DATA SYMBOL BEFORE_NS` prints the last daily candle before a UTC midnight.

It reads the log as the monitor's child process does. A request would not get that far, because the feed keeps more
hours with trades than a generated venue has.
"""

import sys
from pathlib import Path

from exchange.hosting.engine import open_local_history
from ordinal.web.public_api.ranges import PageQuery, Place, TapeQuery, TapeSource
from ordinal.web.public_api.run_tape_query import read_page

if __name__ == "__main__":
    history, before = open_local_history(Path(sys.argv[1])), int(sys.argv[3])
    end = history.partitions["sym-1"].end
    page, source = PageQuery(sys.argv[2], "1d", 0, Place(before), 1), TapeSource(Place(before, "sym-1", end), end)
    print(read_page(history, TapeQuery(page, [source], (1, 2, 1, 0))))
