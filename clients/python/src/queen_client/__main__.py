"""`python -m queen_client MODULE:NAME` runs workers in supervised processes."""

import sys

from ._runner import main

sys.exit(main())
