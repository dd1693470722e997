# The first process of the rig's namespaces: init.sh ENGINES ADDRESS, in the rig's directory.
# It exits when its input closes, and the kernel then ends every process and mount in them.
set -eu
engines=$1 address=$2
[ $$ = 1 ] || { echo "This must run in new namespaces." >&2; exit 1; }

# unshare has cut these mounts off from the machine's, so they are shared only within the rig.
mount --make-rshared /
mount -t tmpfs tmpfs /run
mount -t sysfs sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
for controllers in $(cut -d: -f2 /proc/self/cgroup); do
    folder=/sys/fs/cgroup/${controllers#name=}
    case $controllers in name=*) controllers=none,$controllers ;; esac
    mkdir "$folder"
    mount -t cgroup -o "$controllers" cgroup "$folder"
done

overlay() {
    mkdir -p "overlays$1/upper" "overlays$1/work"
    mount -t overlay overlay "$1" \
        -o "lowerdir=$2,upperdir=$PWD/overlays$1/upper,workdir=$PWD/overlays$1/work"
}
overlay /usr "$engines/usr:/usr"
for folder in /etc /var /opt; do overlay $folder $folder; done
for program in iptables iptables-save iptables-restore; do
    ln -sf xtables-nft-multi /usr/sbin/$program
done

# The engines would change these settings for the whole machine, so they get copies.
for folder in vm kernel fs; do mount --bind -o ro /proc/sys/$folder /proc/sys/$folder; done
for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
    kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
    [ -e /proc/sys/$setting ] || continue
    cat /proc/sys/$setting >/run/${setting##*/}
    mount --bind /run/${setting##*/} /proc/sys/$setting
done

hostname rig
ip link set lo up
# A bridge without an address of its own takes that of a port, and pods come and go.
ip link add pods address 02:00:00:00:00:01 type bridge
ip address add "$address/16" dev pods
ip link set pods up
rm -f /etc/resolv.conf /etc/hosts
echo "nameserver $address" >/etc/resolv.conf
echo "127.0.0.1 localhost rig registry.example" >/etc/hosts
iptables -t nat --list >/dev/null

echo ready
exec tini-static -- cat
