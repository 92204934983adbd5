#!/bin/sh
# Unregisters the unit. Even a purge keeps the messages in /var/lib/meridian and the user that owns them.
set -e

if [ "$1" = purge ]; then
    rm -f /etc/systemd/system/multi-user.target.wants/meridian.service
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi
