#!/bin/sh
# Reads the output of strace: a line for each step that is done. Kills the process after step number $1; strace delays the next one meanwhile.

# The test ends a broker by a signal to all children of strace.
trap '' TERM
# The first call is the start of the program.
read -r process _
step=0
while read -r call; do
    case $call in
    # Wakes a thread, or prints a message.
    *anon_inode:* | *pipe:*) ;;
    *)
        step=$((step + 1))
        [ "$step" != "$1" ] || kill -KILL "$process"
        ;;
    esac
done
