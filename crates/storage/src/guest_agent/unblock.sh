# The RHEL family filters the agent's commands. The variable's name depends on the release.
if [ -f /etc/sysconfig/qemu-ga ]; then
    sed -i -E 's/^(BLACKLIST_RPC|BLOCK_RPCS|ALLOW_RPCS|FILTER_RPC_ARGS)=.*/\1=/' \
        /etc/sysconfig/qemu-ga
fi
# There and on Fedora, SELinux confines the agent and its children. Only that domain becomes
# permissive.
if has selinuxenabled && selinuxenabled; then
    echo '(typepermissive virt_qemu_ga_t)' > /run/novacron_qemu_ga.cil
    semodule -i /run/novacron_qemu_ga.cil
    rm -f /run/novacron_qemu_ga.cil
fi
action=restart
