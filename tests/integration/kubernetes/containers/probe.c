/* Prints what a process can see of its surroundings, one fact in a line: its name, a tab, and its value.
 *
 * It is written in C because an interpreter changes signals, descriptors and variables before a script sees them.
 * It runs in privileged containers too, so it only looks: it opens no device but the harmless ones, and its system
 * calls either have invalid arguments or change a child that ends at once.
 *
 * `probe stay` waits for SIGTERM afterwards. `probe gained NAME` prints only what executing its file gave it.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <netinet/in.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <termios.h>
#include <unistd.h>

#define EACH(name, ...) for (const char *all[] = {__VA_ARGS__, NULL}, **at = all, *name; (name = *at); at++)
#define IN_CHILD(body) do { fflush(stdout); if (!fork()) { body; exit(0); } wait(NULL); } while (0)
#define NAMED(call) [SYS_##call] = #call
#define TRY(name, call) IN_CHILD(printf("call %s\t%s\n", name, outcome(call)))

static const char *outcome(long result) { return result < 0 ? strerror(errno) : "works"; }

static const char *yes(int truth) { return truth ? "yes" : "no"; }

static char *joined(const char *folder, const char *name) {
    char *path;
    return asprintf(&path, "%s/%s", strcmp(folder, "/") ? folder : "", name) < 0 ? NULL : path;
}

static const char *target_of(const char *path) {
    static char target[4096];
    ssize_t size = readlink(path, target, sizeof target - 1);
    if (size < 0) return strerror(errno);
    target[size] = 0;
    return target;
}

/* Returns a file's text in one line, with "|" between its lines. */
static const char *text_of(const char *path) {
    static char text[65536];
    ssize_t size = 0, got;
    int file = open(path, O_RDONLY | O_NONBLOCK);
    if (file < 0) return strerror(errno);
    while ((got = read(file, text + size, sizeof text - 1 - size)) > 0) size += got;
    if (got < 0) return strerror(errno);
    close(file);
    size -= size && text[size - 1] == '\n';
    text[size] = 0;
    for (char *each = text; *each; each++) *each = *each == '\n' ? '|' : *each == '\t' ? ' ' : *each;
    return text;
}

static void texts(const char *pattern) {
    glob_t found;
    if (glob(pattern, 0, NULL, &found)) return;
    for (char **path = found.gl_pathv; *path; path++) {
        const char *text;
        /* The kubelet empties and writes the pod's /etc/hosts whenever one of its containers starts. */
        for (int tries = 0; !*(text = text_of(*path)) && tries < 1000; tries++) usleep(10000);
        printf("text %s\t%s\n", *path, text);
    }
}

/* Prints the lines of /proc/self/status that do not change while a process runs. */
static void status(void) {
    char line[4096];
    FILE *file = fopen("/proc/self/status", "r");
    while (file && fgets(line, sizeof line, file)) {
        char *value = strchr(line, ':');
        *value++ = 0;
        EACH(prefix, "Uid", "Gid", "Groups", "Cap", "NoNewPrivs", "Seccomp", "Umask", "SigBlk", "SigIgn", "SigPnd",
             "ShdPnd", "Cpus_allowed_list", "THP", "Specul", "TracerPid")
            if (!strncmp(line, prefix, strlen(prefix))) printf("status %s%s", line, value);
    }
    if (file) fclose(file);
}

static void describe(const struct stat *about) {
    printf("%c %04o %d:%d", "?pc?d?b?f?l?s???"[about->st_mode >> 12], about->st_mode & 07777, about->st_uid,
           about->st_gid);
    if (S_ISCHR(about->st_mode) || S_ISBLK(about->st_mode))
        printf(" device %d,%d", major(about->st_rdev), minor(about->st_rdev));
}

/* Prints a file, and what is in it down to `depth` levels. For a device, access() asks the control group too. */
static void walk(const char *path, int depth) {
    struct stat about;
    if (lstat(path, &about)) return;
    printf("file %s\t", path);
    describe(&about);
    if (S_ISLNK(about.st_mode)) {
        printf(" -> %s\n", target_of(path));
        return;
    }
    printf(" may %c%c\n", access(path, R_OK) ? '-' : 'r', access(path, W_OK) ? '-' : 'w');
    DIR *folder = depth && S_ISDIR(about.st_mode) ? opendir(path) : NULL;
    for (struct dirent *each; folder && (each = readdir(folder));)
        if (strcmp(each->d_name, ".") && strcmp(each->d_name, "..")) walk(joined(path, each->d_name), depth - 1);
    if (folder) closedir(folder);
}

static void descriptors(void) {
    struct stat about[3], other;
    printf("descriptors beyond 2\t");
    for (int each = 3; each < 1024; each++)
        if (!fstat(each, &other)) printf("%d ", each);
    puts("");
    for (int each = 0; each < 3; each++) {
        int flags = fcntl(each, F_GETFL);
        printf("descriptor %d\t", each);
        if (!fstat(each, &about[each])) describe(&about[each]);
        printf("\ndescriptor %d flags\t%o\n", each, flags & (O_ACCMODE | O_APPEND | O_NONBLOCK));
        printf("descriptor %d terminal\t%s\n", each, ttyname(each) ?: yes(isatty(each)));
    }
    printf("descriptors 1 and 2 are one\t%s\n", yes(about[1].st_ino == about[2].st_ino));
    struct termios modes;
    struct winsize size;
    if (!tcgetattr(1, &modes) && !ioctl(1, TIOCGWINSZ, &size)) {
        printf("terminal modes\t%o %o %o %o\n", modes.c_iflag, modes.c_oflag, modes.c_cflag, modes.c_lflag);
        printf("terminal size\t%dx%d\n", size.ws_col, size.ws_row);
        printf("terminal is in the foreground\t%s\n", yes(tcgetpgrp(1) == getpgrp()));
    }
    EACH(path, "/dev/stdin", "/dev/stdout", "/dev/stderr", "/dev/tty", "/dev/console", "/dev/null", "/dev/zero",
         "/dev/full", "/dev/random", "/dev/urandom", "/dev/ptmx", "/dev/net/tun") {
        int mode = strcmp(path, "/dev/stdin") ? O_WRONLY : O_RDONLY;
        IN_CHILD(printf("open %s\t%s\n", path, outcome(open(path, mode | O_NOCTTY | O_NONBLOCK))));
    }
}

static void process(void) {
    int number = 0;
    char keyring[256] = "";
    printf("process is 1\t%s\n", yes(getpid() == 1));
    printf("process has a parent in sight\t%s\n", yes(getppid()));
    printf("process leads its session\t%s\n", yes(getsid(0) == getpid()));
    printf("process leads its group\t%s\n", yes(getpgrp() == getpid()));
    printf("process 1\t%s\n", text_of("/proc/1/comm"));
    printf("process 1 shows its output\t%s\n", outcome(access("/proc/1/fd/1", W_OK)));
    printf("process 1 takes signals\t%s\n", outcome(kill(1, 0)));
    glob_t found;
    if (!strcmp(text_of("/proc/1/comm"), "probe") && !glob("/proc/[0-9]*", 0, NULL, &found))
        printf("processes in sight\t%zu\n", found.gl_pathc);
    printf("process directory\t%s\n", target_of("/proc/self/cwd"));
    printf("process program\t%s\n", target_of("/proc/self/exe"));
    printf("process priority\t%d %ld\n", getpriority(PRIO_PROCESS, 0), syscall(SYS_sched_getscheduler, 0));
    printf("process is dumpable\t%d\n", prctl(PR_GET_DUMPABLE));
    printf("process securebits\t%d\n", prctl(PR_GET_SECUREBITS));
    prctl(PR_GET_PDEATHSIG, &number);
    printf("process parent-death signal\t%d\n", number);
    prctl(PR_GET_CHILD_SUBREAPER, &number);
    printf("process is a subreaper\t%d\n", number);
    /* This describes the session's keyring. Its name ends with the container's id. Source: keyctl(2). */
    const char *described = outcome(syscall(SYS_keyctl, 6, -3, keyring, sizeof keyring));
    printf("process keyring\t%s\n", *keyring ? strtok(strrchr(keyring, ';') + 1, ".") : described);
    EACH(name, "oom_score_adj", "personality", "timerslack_ns", "coredump_filter", "loginuid", "uid_map", "gid_map",
         "setgroups")
        printf("process %s\t%s\n", name, text_of(joined("/proc/self", name)));
    number = 0;
    EACH(name, "cpu", "fsize", "data", "stack", "core", "rss", "nproc", "nofile", "memlock", "as", "locks",
         "sigpending", "msgqueue", "nice", "rtprio", "rttime") {
        struct rlimit limit;
        getrlimit(number++, &limit);
        printf("rlimit %s\t%lld %lld\n", name, (long long)limit.rlim_cur, (long long)limit.rlim_max);
    }
    EACH(name, "cgroup", "ipc", "mnt", "net", "pid", "time", "user", "uts")
        printf("namespace %s\t%s\n", name, target_of(joined("/proc/self/ns", name)));
    for (char **each = environ; *each; each++) {
        int size = strcspn(*each, "=");
        printf("variable %.*s\t%s\n", size, *each, *each + size + 1);
    }
}

static void files(void) {
    printf("mountinfo\t%s\n", text_of("/proc/self/mountinfo"));
    EACH(path, "/", "/etc", "/var", "/home", "/tmp", "/sys/fs/cgroup", "/sys/firmware") walk(path, 1);
    EACH(path, "/dev", "/run", "/vol", "/data", "/work") walk(path, 6);
    EACH(path, "/proc/kcore", "/proc/keys", "/proc/timer_list", "/proc/sysrq-trigger", "/proc/irq",
         "/proc/interrupts", "/proc/sys/kernel/hostname", "/proc/sys/kernel/core_pattern",
         "/proc/sys/net/ipv4/ip_forward", "/sys/kernel", "/sys/class/net/lo/mtu", "/sys/class/net/eth0")
        walk(path, 0);
    EACH(pattern, "/etc/host*", "/etc/resolv.conf", "/etc/passwd", "/vol/*/*.txt", "/vol/*.txt", "/data/*.txt",
         "/var/run/secrets/*/*/namespace")
        texts(pattern);
    glob_t found;
    EACH(pattern, "/", "/etc", "/tmp", "/run", "/dev", "/dev/shm", "/data", "/vol/*") {
        if (glob(pattern, 0, NULL, &found)) continue;
        for (char **path = found.gl_pathv; *path; path++) {
            struct stat about;
            int made = open(*path, O_TMPFILE | O_WRONLY, 0666);
            printf("new file in %s\t", *path);
            if (made < 0 || fstat(made, &about)) printf("%s", strerror(errno));
            else describe(&about);
            puts("");
            close(made);
        }
    }
}

static void kernel(void) {
    EACH(name, "kernel/hostname", "kernel/domainname", "kernel/shm_rmid_forced", "kernel/shmmax", "kernel/msgmax",
         "fs/mqueue/msg_max", "net/core/somaxconn", "net/ipv4/ip_unprivileged_port_start", "net/ipv4/ip_forward",
         "net/ipv4/ping_group_range", "net/ipv4/ip_local_port_range", "net/ipv4/tcp_keepalive_time",
         "net/ipv4/conf/all/rp_filter", "net/ipv4/conf/all/route_localnet", "net/ipv6/conf/lo/disable_ipv6")
        printf("sysctl %s\t%s\n", name, text_of(joined("/proc/sys", name)));
    EACH(name, "memory/memory.limit_in_bytes", "memory/memory.memsw.limit_in_bytes", "memory/memory.swappiness",
         "memory/memory.soft_limit_in_bytes", "cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us", "cpu/cpu.shares",
         "cpuset/cpuset.cpus", "pids/pids.max", "devices/devices.list", "freezer/freezer.state")
        printf("cgroup %s\t%s\n", name, text_of(joined("/sys/fs/cgroup", name)));
    glob_t found;
    if (glob("/sys/fs/cgroup/*/cgroup.procs", 0, NULL, &found)) return;
    for (char **path = found.gl_pathv; *path; path++) {
        FILE *file = fopen(*path, "r");
        int member = 0;
        while (file && member != getpid() && fscanf(file, "%d", &member) == 1) {}
        printf("cgroup %s has this process\t%s\n", *path + strlen("/sys/fs/cgroup/"), yes(member == getpid()));
        if (file) fclose(file);
    }
}

static int bind_low_port(void) {
    int on = 1, server = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in address = {AF_INET, htons(81), {htonl(INADDR_LOOPBACK)}};
    setsockopt(server, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    return bind(server, (struct sockaddr *)&address, sizeof address);
}

/* Makes a device, and asks whether it may be opened. */
static int make_device(mode_t kind, int major, int minor) {
    if (mknod("/dev/made", kind | 0600, makedev(major, minor))) return -1;
    int result = access("/dev/made", R_OK | W_OK), error = errno;
    unlink("/dev/made");
    errno = error;
    return result;
}

/* Prints the calls that a seccomp filter refuses, and makes none of them.
 *
 * A further filter hands each call with a mark in its last argument to a tracer. There is none, so such a call fails
 * with ENOSYS, unless the container's filter has given it another error. Source: seccomp(2).
 */
static void refused_calls(void) {
    enum { MARK = 0x600dca11 };
    /* The manual names these, and their numbers depend on the processor. */
    const char *names[450] = {NAMED(io_uring_setup), NAMED(io_uring_enter), NAMED(io_uring_register),
                              NAMED(name_to_handle_at), NAMED(process_vm_readv), NAMED(process_vm_writev)};
    struct { unsigned short code; unsigned char yes, no; unsigned value; } steps[] = {
        {0x20, 0, 0, 56}, {0x15, 0, 1, MARK}, {0x06, 0, 0, 0x7ff00000}, {0x06, 0, 0, 0x7fff0000}};
    struct { unsigned short count; void *steps; } filter = {4, steps};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, 2, &filter)) {
        printf("refused calls\t%s\n", strerror(errno));
        return;
    }
    /* The numbers up to 423 are for 32-bit systems, or for two calls that no filter sees. */
    for (long number = 0; number < 450; number = number == 334 ? 424 : number + 1) {
        int error = syscall(number, 0L, 0L, 0L, 0L, 0L, (long)MARK) < 0 ? errno : ENOSYS;
        /* The mark would stay in its register for calls with fewer arguments. */
        syscall(SYS_getpid, 0L, 0L, 0L, 0L, 0L, 0L);
        if (error != ENOSYS && names[number]) printf("refused %s\t%s\n", names[number], strerror(error));
        else if (error != ENOSYS) printf("refused %ld\t%s\n", number, strerror(error));
    }
}

static void calls(void) {
    if (prctl(PR_GET_SECCOMP)) IN_CHILD(refused_calls());
    TRY("bind a low port", bind_low_port());
    TRY("raw socket", socket(AF_INET, SOCK_RAW, IPPROTO_ICMP));
    TRY("ping socket", socket(AF_INET, SOCK_DGRAM, IPPROTO_ICMP));
    TRY("mknod null", make_device(S_IFCHR, 1, 3));
    TRY("mknod tun", make_device(S_IFCHR, 10, 200));
    TRY("mknod fuse", make_device(S_IFCHR, 10, 229));
    TRY("mknod loop", make_device(S_IFBLK, 7, 0));
    TRY("unshare user", unshare(CLONE_NEWUSER));
    TRY("unshare mounts", unshare(CLONE_NEWNS));
    TRY("chroot", chroot("/"));
    TRY("setuid", setuid(7));
    TRY("raise priority", setpriority(PRIO_PROCESS, 0, -1));
    TRY("personality", syscall(SYS_personality, 0x0040000));
    TRY("clone3", syscall(SYS_clone3, 0, 0));
    TRY("rename a folder of the image", rename("/opt/folder", "/opt/moved") ?: rename("/opt/moved", "/opt/folder"));
    TRY("set an attribute", setxattr("/opt/file", "user.probe", "1", 1, 0));
    EACH(name, "setuid", "capable") {
        char *path = joined("/opt", name);
        IN_CHILD(execl(path, path, "gained", name, NULL); printf("%s program\t%s\n", name, strerror(errno)));
    }
}

static void end(int number) { _exit(0); }

int main(int count, char **words) {
    /* The output is written in few pieces, also to a terminal. */
    static char buffer[65536];
    setvbuf(stdout, buffer, _IOFBF, sizeof buffer);
    if (count == 3) {
        printf("%s program\tuser %d, %.24s\n", words[2], geteuid(), strstr(text_of("/proc/self/status"), "CapEff"));
        return 0;
    }
    descriptors();
    status();
    process();
    files();
    kernel();
    calls();
    signal(SIGTERM, end);
    puts("end\tof the facts");
    fflush(stdout);
    while (count == 2) pause();
}
