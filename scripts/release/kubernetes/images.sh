# shellcheck shell=bash disable=SC2154
# Gives containerd its images, because the cluster has no registry.

# An image that only sleeps. As the first process of its container, it ignores SIGTERM. It has the name of the sidecar
# example's application, and is also every pod's sandbox.
idle_image=registry.example/orders:1

build_idle_image() (
  mkdir -p "$work/idle/root"
  cd "$work/idle" || exit
  cp "$(find "$runtime" -type f -path '*/bin/busybox')" root/sleep
  tar -C root -cf layer.tar sleep
  cat >config.json <<JSON
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"User": "65535", "Entrypoint": ["/sleep", "1d"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d ' ' -f 1)"]}}
JSON
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$idle_image\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
  tar -cf "$work/idle.tar" manifest.json config.json layer.tar
)

import_images() {
  build_idle_image
  ctr images import "$work/idle.tar" >/dev/null
  ctr images import dist/sizegate-"$version"-linux-*.oci.tar >/dev/null
}
