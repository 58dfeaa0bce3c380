#!/bin/busybox sh
# shellcheck shell=dash
# The first process of a guest. It runs the commands in /tests and powers off.

# Programs of the host, in /usr/bin, override those of BusyBox.
export PATH=/usr/bin:/bin HOME=/tmp

# Some tests change the propagation of /, which the initial root file system does not permit.
if [ ! -e /new ]; then
	/bin/busybox --install -s /bin
	mkdir -p /new /proc /sys /dev /tmp /run /sbin
	chmod 755 /
	mount --bind / /new
	cd /new || exit
	mount --move . /
	exec chroot . /init
fi

mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
mount -t cgroup2 cgroup2 /sys/fs/cgroup
chmod 1777 /tmp
ln -s /usr/bin/modprobe /sbin/modprobe
ip link set lo up
ulimit -l unlimited # before Linux 5.11, eBPF maps count as locked memory
echo
uname -sr

export FINGERPOST_REQUIRE_TOOLS=1 FINGERPOST_TOOLS=/tools FINGERPOST_E2E_HOST=/usr/bin/fingerpost

# run_tests PACKAGE [FLAG...]
run_tests() {
	package=$1
	shift
	printf '\nBEGIN %s\n' "$package"
	(cd "/src/$package" && ./test -test.v "$@")
	printf '\nEND %s %d\n' "$package" $?
}

# shellcheck disable=SC1091 # written by the host
. /tests
poweroff -f
