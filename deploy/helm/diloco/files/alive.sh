#!/bin/bash
# Fails if a coordinator does not answer, or its disk has stalled. An HTTP probe cannot do this:
# /livez ignores the disk, and /leaderz also fails on a standby and during recovery.
set -eu

[[ ! -e ${TMPDIR:-/tmp}/diloco-held ]] || exit 0 # See hold.sh.
exec 3<>/dev/tcp/127.0.0.1/7601
printf 'GET /leaderz HTTP/1.0\r\n\r\n' >&3
! grep 'has hung for' <&3
