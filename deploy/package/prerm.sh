#!/bin/sh
# Stops the service when the package is removed. An upgrade leaves it running.
set -e

if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    systemctl stop meridian.service || true
fi
