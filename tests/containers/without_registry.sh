#!/usr/bin/env bash
# Runs the container tests with podman on a Debian machine that has no image registry:
#   tests/containers/without_registry.sh FOLDER .venv/bin/pytest -m nightly tests/containers
#
# It builds one stand-in for both base images, and caches it in FOLDER. The command then runs in
# private namespaces without an uplink or cgroups, so the host's network and firewall stay unchanged.
# Needs root, Docker Compose 2 or later, micromamba, and these packages:
#   podman crun netavark aardvark-dns iptables iproute2 mmdebstrap
set -euo pipefail

folder=$(realpath -m "$1")
shift
top=$(realpath "$(dirname "$0")/../..")
mkdir -p "$folder"

if [[ ! -f $folder/base.tar ]]; then
  root=$folder/root
  [[ -d $root ]] || unshare --mount mmdebstrap --variant=essential --include=haproxy bookworm "$root"
  [[ -d $folder/py ]] || micromamba create -y -p "$folder/py" -c conda-forge python=3.15 pip
  rm -rf "${root:?}/usr/local"
  cp -a "$folder/py" "$root/usr/local"
  sed -i '1c #!/usr/local/bin/python' "$root/usr/local/bin/pip"
  "$folder/py/bin/python" -m pip download -q -d "$root/wheels" hatchling "${top}[lua,redis]"
  printf '[global]\nno-index = true\nfind-links = /wheels\n' >"$root/etc/pip.conf"
  tar -C "$root" -cf "$folder/base.part" .
  mv "$folder/base.part" "$folder/base.tar"
fi

export CONTAINERS_CONF=$folder/containers.conf CONTAINERS_STORAGE_CONF=$folder/storage.conf
export CONTAINER_ENGINE=podman CONTAINERS_WITHOUT_CGROUPS=1 BUILDAH_ISOLATION=chroot
cat >"$CONTAINERS_CONF" <<END
[containers]
cgroups = "disabled"
pids_limit = 0
log_driver = "k8s-file"
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
network_config_dir = "$folder/networks"
END
cat >"$CONTAINERS_STORAGE_CONF" <<END
[storage]
driver = "overlay"
graphroot = "$folder/storage"
runroot = "/run/containers"
END

run_isolated() {
  local path='ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin'
  mount -t tmpfs tmpfs /run
  mount -t tmpfs tmpfs /dev/shm
  if mountpoint -q /sys/fs/cgroup/unified; then # crun does not support hybrid cgroups
    umount /sys/fs/cgroup/unified
  fi
  ip link set lo up
  if ! podman image exists haproxy:lts; then
    podman import -q -c "$path" "$1" docker.io/library/python:3.15-slim
    podman import -q -c "$path" -c 'USER haproxy' \
      -c 'CMD ["haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]' \
      "$1" docker.io/library/haproxy:lts
  fi
  "${@:2}"
}
export -f run_isolated
# No container outlives the PID namespace.
exec unshare --net --mount --propagation private --pid --kill-child --mount-proc \
  bash -ec 'run_isolated "$@"' bash "$folder/base.tar" "$@"
