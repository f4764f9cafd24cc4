#!/bin/sh
# Nothing to write: the broker reads its variables itself.
