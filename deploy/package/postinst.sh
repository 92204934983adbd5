#!/bin/sh
# Creates the system user. The service is neither started nor restarted: nodes are upgraded one at a time.
set -e

if [ "$1" = configure ]; then
    getent group meridian >/dev/null || groupadd --system meridian
    getent passwd meridian >/dev/null ||
        useradd --system --gid meridian --home-dir /var/lib/meridian --no-create-home --shell /usr/sbin/nologin meridian
    if [ -d /run/systemd/system ]; then
        systemctl daemon-reload || true
    fi
fi
