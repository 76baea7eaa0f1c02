# shellcheck shell=bash disable=SC2034,SC2154
# The manual's values for IPv6 and for a pod's own socket buffers work as printed.

# values_of PAGE HEADING   prints the first block of Helm values below a heading.
values_of() { sed -n "/^## $2\$/,\$p" "docs/$1" | awk '/^```/ { if (inside) exit; inside = /yml/; next } inside'; }

values_of kubernetes.md IPv6 >"$work/ipv6.yaml"
values_of performance.md 'Socket buffers' >"$work/buffers.yaml"
use_release
start_traffic
upgrade --values "$work/ipv6.yaml" --values "$work/buffers.yaml"
settle
finish_traffic
for pod in "${pods[@]}"; do
  enter "$pod" sizegate
  "${client[@]}" curl --fail --silent --noproxy '*' 'http://[::1]:9644/readyz' >/dev/null || fail "$pod is not ready over IPv6"
  for name in tcp_rmem tcp_wmem; do
    [[ $("${client[@]}" cat /proc/sys/net/ipv4/$name) == *4194304 ]] || fail "$pod lacks its $name"
  done
  [[ $(local_admin "$pod" /api/v1/config) == *'"socket_buffer":"system"'* ]] || fail "$pod bounds its socket buffers"
done
uninstall
