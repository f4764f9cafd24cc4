#!/usr/bin/env bash
# try.sh PROGRAM: produces and consumes with each kind of `ketcd dev`, and after a kill. It needs nothing that macOS lacks.
set -euo pipefail
PATH=$(cd "$(dirname "$1")" && pwd):$PATH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
seq 10000 >records
produce='ketcd topic produce t <records'
consume='ketcd topic consume t --from start --exit-at-end | cmp - records'

ketcd dev --tls --sasl --topic t -- sh -c "$produce && $consume"
ketcd dev --nodes 3 --topic t -- sh -c "$produce && $consume"

ketcd dev --data data --topic t -- sh -c "$produce && kill -KILL \$PPID" || [ $? = 137 ]
ketcd dev --data data --topic t -- sh -c "$consume"
echo "ok: $1 produces and consumes"
