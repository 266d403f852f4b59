/* The CNI executable on the host. It sends one request to the daemon and prints the answer.
 * docs/adr/0003-two-phase-attach.md describes the frame and what happens without a daemon. The program is static,
 * has two fixed buffers, and reads only the top-level "cniVersion" from the JSON. */
#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define SOCKET_PATH "/run/weave/cni/exec.sock"
#define SUPPORTED "[\"0.3.0\",\"0.3.1\",\"0.4.0\",\"1.0.0\",\"1.1.0\"]"
#define NEWEST "1.1.0"
#define ENV_LIMIT (64u << 10)
#define STDIN_LIMIT (1u << 20)
#define ANSWER_LIMIT (1u << 20)
/* All below the 2 minutes of a kubelet. The daemon stops an ADD after 60 s. A DEL can be stored instead. */
#define ADD_TIMEOUT_S 90
#define DEL_TIMEOUT_S 30
#define STATUS_TIMEOUT_S 5
/* A STATUS waits so long for a daemon that restarts. */
#define RESTART_MS 3000
#define RETRY_MS 50
/* A daemon that stops as planned leaves this file. Its successor has more time then (planned_restart.py). */
#define PLANNED "/run/weave/cni/restarting"
#define PLANNED_S 60
/* While this file exists, STATUS succeeds: a failure would make Kubernetes evict running pods (kubelet.py).
 * And only a difference fails a CHECK: CRI-O would forget the pod's address, and the kubelet would replace the pod. */
#define KUBERNETES "/run/weave/cni/kubernetes"
/* During a migration: a line with the name of the old network's plugin, then its configuration (migration.py). */
#define OLD_PLUGIN "/var/lib/weave/cni/old-plugin-1"
/* A file for each container whose DEL that plugin has failed. It has CNI_ARGS, without which Calico's plugin fails again. */
#define OLD_DELS "/run/weave/cni/old-dels"
#define OLD_TIMEOUT_S 10

enum { ERR_ENV = 4, ERR_IO = 5, ERR_NETNS = 8, ERR_TRY_AGAIN = 11, ERR_NOT_AVAILABLE = 50 };
enum { HEADER = 16 };

struct header {
    char magic[4];
    uint16_t version, code; /* 0 in a request, the exit code in an answer */
    uint32_t lengths[2];
};

extern char **environ;

static volatile sig_atomic_t is_late;

static uint8_t frame[HEADER + ENV_LIMIT + STDIN_LIMIT + 1];
static char version[32] = NEWEST;

static void on_alarm(int number) { is_late = number; }

/* Interrupts blocking calls after this time, then every second, because a signal may come just before a call. */
static void limit_time(int seconds) {
    struct itimerval timer = {.it_value.tv_sec = seconds, .it_interval.tv_sec = seconds > 0};
    is_late = 0;
    setitimer(ITIMER_REAL, &timer, NULL);
}

static int fail(int code, const char *message, const char *detail) {
    printf("{\"cniVersion\":\"%s\",\"code\":%d,\"msg\":\"%s\",\"details\":\"%s\"}\n", version, code, message, detail);
    fflush(stdout);
    return 1;
}

/* Copies the value of the top-level key "cniVersion" if it looks like a version. */
static void find_version(const char *json) {
    int depth = 0;
    for (const char *p = json; *p; p++) {
        if (*p == '{' || *p == '[') depth++;
        if (*p == '}' || *p == ']') depth--;
        if (*p != '"') continue;
        const char *start = ++p;
        while (*p && *p != '"') p += (*p == '\\' && p[1]) ? 2 : 1;
        if (!*p) return;
        if (depth != 1 || p - start != 10 || strncmp(start, "cniVersion", 10)) continue;
        const char *value = p + 1 + strspn(p + 1, " \t\r\n");
        if (*value != ':') continue;
        value += 1 + strspn(value + 1, " \t\r\n");
        if (*value != '"') continue;
        size_t length = strspn(++value, "0123456789.");
        if (length && length < sizeof version && value[length] == '"') {
            memcpy(version, value, length);
            version[length] = 0;
        }
    }
}

static int is_sent(const char *variable) {
    return !strncmp(variable, "CNI_", 4) || !strncmp(variable, "TRACEPARENT=", 12) ||
           !strncmp(variable, "TRACESTATE=", 11) || !strncmp(variable, "BAGGAGE=", 8);
}

static int append(size_t *used, const char *text) {
    size_t length = strlen(text) + 1;
    if (*used + length > ENV_LIMIT) return -1;
    memcpy(frame + HEADER + *used, text, length);
    *used += length;
    return 0;
}

static ssize_t write_all(int fd, const uint8_t *data, size_t length) {
    for (size_t done = 0; done < length;) {
        ssize_t n = write(fd, data + done, length - done);
        if (n < 0 && errno == EINTR && !is_late) continue;
        if (n <= 0) return -1;
        done += (size_t)n;
    }
    return 0;
}

/* Reads up to `limit` bytes. Returns their number, or -1. */
static ssize_t read_all(int fd, uint8_t *data, size_t limit) {
    size_t done = 0;
    while (done < limit) {
        ssize_t n = read(fd, data + done, limit - done);
        if (n < 0 && errno == EINTR && !is_late) continue;
        if (n < 0) return -1;
        if (n == 0) break;
        done += (size_t)n;
    }
    return (ssize_t)done;
}

static int is_planned(void) {
    struct stat mark;
    time_t now = time(NULL);
    return !stat(PLANNED, &mark) && mark.st_mtime <= now && now - mark.st_mtime < PLANNED_S;
}

/* Returns the exit code of the answer, or -1 without a complete answer. */
static int ask_once(int fd, size_t length) {
    struct sockaddr_un address = {.sun_family = AF_UNIX, .sun_path = SOCKET_PATH};
    struct header head;
    static uint8_t answer[ANSWER_LIMIT];
    if (fd < 0 || connect(fd, (struct sockaddr *)&address, sizeof address)) return -1;
    /* A daemon that refuses the frame answers before it has read all of it. */
    if (write_all(fd, frame, length) && errno != EPIPE && errno != ECONNRESET) return -1;
    if (read_all(fd, (uint8_t *)&head, HEADER) != HEADER || memcmp(&head, "WVCN\0\1", 6)) return -1;
    uint32_t out = ntohl(head.lengths[0]), err = ntohl(head.lengths[1]), code = ntohs(head.code);
    if (out > ANSWER_LIMIT || err > ANSWER_LIMIT - out) return -1;
    if (read_all(fd, answer, out + err) != (ssize_t)(out + err)) return -1;
    write_all(STDERR_FILENO, answer + out, err);
    return write_all(STDOUT_FILENO, answer, out) || code > 255 ? 1 : (int)code;
}

/* Asks again for this time, because a daemon can also end during the call. */
static int ask_daemon(size_t length, int patience_ms) {
    for (;; patience_ms -= RETRY_MS) {
        int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0), code = ask_once(fd, length);
        if (fd >= 0) close(fd);
        if (code >= 0 || patience_ms <= 0 || is_late) return code;
        nanosleep(&(struct timespec){.tv_nsec = RETRY_MS * 1000000L}, NULL);
    }
}

/* Stores a DEL for the daemon. The file gets its final name when it is complete and durable. */
static int keep_in(const char *dir, size_t length) {
    char temporary[160], final[128];
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    snprintf(final, sizeof final, "%s/%lld.%09ld.%d.del", dir, (long long)now.tv_sec, now.tv_nsec, (int)getpid());
    snprintf(temporary, sizeof temporary, "%.127s.tmp", final);
    for (char *slash = final + 1; (slash = strchr(slash, '/')); *slash++ = '/') {
        *slash = 0;
        mkdir(final, strcmp(final, dir) ? 0755 : 0700);
    }
    int fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) return -1;
    if (write_all(fd, frame, length) || fsync(fd) || close(fd) || rename(temporary, final)) {
        unlink(temporary);
        return -1;
    }
    int folder = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return folder < 0 ? 0 : fsync(folder);
}

/* The second directory needs no disk. A reboot clears it, but also ends the pods. */
static int spool(size_t length) {
    return keep_in("/var/lib/weave/cni/spool", length) && keep_in("/run/weave/cni/spool", length);
}

/* An executable that was killed left its mount, which keeps its sandbox alive. */
static void unmount_abandoned(void) {
    DIR *folder = opendir("/run/netns");
    for (struct dirent *entry; folder && (entry = readdir(folder));) {
        char path[64];
        int pid;
        if (sscanf(entry->d_name, "weave-cni-%d", &pid) != 1 || !kill(pid, 0) || errno != ESRCH) continue;
        snprintf(path, sizeof path, "/run/netns/weave-cni-%d", pid);
        umount2(path, MNT_DETACH);
        unlink(path);
    }
    if (folder) closedir(folder);
}

/* The router sees no process of the host. So a sandbox with a path in /proc is mounted during the call. */
static int mount_sandbox(const char *netns, const char *path) {
    mkdir("/run/netns", 0755);
    int fd = open(path, O_RDONLY | O_CREAT | O_CLOEXEC, 0);
    return fd < 0 || close(fd) || mount(netns, path, NULL, MS_BIND, NULL);
}

/* Returns 0 if the DEL has succeeded. `fd` is OLD_PLUGIN. `former` is the container of an earlier call, or NULL.
 * Its file is in the folder `waiting`. */
static int run_old_plugin(int fd, const char *name, const char *folders, const char *former, int waiting) {
    int status = -1;
    pid_t child = fork();
    if (!child) {
        char path[4096];
        int null = open("/dev/null", O_WRONLY | O_CLOEXEC);
        if (lseek(fd, (off_t)strlen(name) + 1, SEEK_SET) < 0 || dup2(fd, 0) < 0 || dup2(null, 1) < 0 || dup2(null, 2) < 0) _exit(1);
        setenv("WEAVE_PASSED_ON", "1", 1);
        if (former) {
            char args[4096] = "";
            if (read(openat(waiting, former, O_RDONLY | O_CLOEXEC), args, sizeof args - 1) < 0) _exit(1);
            if (setenv("CNI_CONTAINERID", former, 1) || unsetenv("CNI_NETNS") || setenv("CNI_ARGS", args, 1)) _exit(1);
        }
        for (char *rest = strdup(folders), *folder; (folder = strsep(&rest, ":"));)
            if (snprintf(path, sizeof path, "%s/%s", folder, name) < (int)sizeof path) execl(path, path, (char *)NULL);
        _exit(1);
    }
    if (child > 0 && waitpid(child, &status, 0) < 0) kill(child, SIGKILL);
    return status;
}

/* The pod may be one of the old network. Its plugin needs the host's files and tools, so the daemon cannot run it.
 * Only eth0 counts, because Weave Net frees the address of a container whatever the interface is.
 * The old agent may be gone for good, and the pod must still end. So a failed DEL waits for one that succeeds. */
static void pass_del_on(void) {
    char name[64] = "", *end, *folders = getenv("CNI_PATH"), *interface = getenv("CNI_IFNAME"), *id = getenv("CNI_CONTAINERID");
    if (!folders || !interface || strcmp(interface, "eth0") || getenv("WEAVE_PASSED_ON")) return;
    int fd = open(OLD_PLUGIN, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || read(fd, name, sizeof name - 1) < 0 || !(end = strchr(name, '\n'))) return;
    *end = 0;
    limit_time(OLD_TIMEOUT_S);
    int status = run_old_plugin(fd, name, folders, NULL, -1);
    if (status) mkdir(OLD_DELS, 0700);
    DIR *waiting = opendir(OLD_DELS);
    if (waiting && status && id && !strchr(id, '/')) {
        int note = openat(dirfd(waiting), id, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
        dprintf(note, "%s", getenv("CNI_ARGS") ? getenv("CNI_ARGS") : "");
        close(note);
    }
    for (struct dirent *entry; waiting && !status && !is_late && (entry = readdir(waiting));)
        if (entry->d_name[0] != '.' && !run_old_plugin(fd, name, folders, entry->d_name, dirfd(waiting)))
            unlinkat(dirfd(waiting), entry->d_name, 0);
    if (waiting) closedir(waiting);
    limit_time(0);
    if (status) fprintf(stderr, "the DEL of the old network's plugin %s failed\n", name);
}

int main(int argc, char **argv) {
    signal(SIGPIPE, SIG_IGN); /* write() reports a daemon that dies during the call */
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = on_alarm}, NULL);
    const char *command = getenv("CNI_COMMAND");
    const char *name = argc > 0 ? strrchr(argv[0], '/') : NULL;
    name = name ? name + 1 : argc > 0 ? argv[0] : "weave-net";
    if (!command || !*command) {
        fprintf(stderr, "weave-net CNI plugin\nCNI protocol versions supported: 0.3.0, 0.3.1, 0.4.0, 1.0.0, 1.1.0\n");
        return 0;
    }
    const char *netns = getenv("CNI_NETNS");
    char shown[64] = "WEAVE_NETNS=/run/netns/weave-cni-", *path = strchr(shown, '/');
    snprintf(shown + strlen(shown), 16, "%d", (int)getpid());
    int is_of_process = netns && !strncmp(netns, "/proc/", 6);
    int is_shown = is_of_process && (!strcmp(command, "ADD") || !strcmp(command, "CHECK"));
    size_t env = 0;
    int is_over = !strcmp(name, "weave-ipam") && append(&env, "WEAVE_ARGV0=weave-ipam");
    if (is_shown) is_over |= append(&env, shown);
    int is_lenient = !strcmp(command, "CHECK") && !access(KUBERNETES, F_OK);
    if (is_lenient) is_over |= append(&env, "WEAVE_KUBERNETES=1");
    for (char **variable = environ; *variable && !is_over; variable++)
        is_over = is_sent(*variable) && append(&env, *variable);
    if (is_over) return fail(ERR_ENV, "environment too large", "over 64 KiB");
    ssize_t input = read_all(STDIN_FILENO, frame + HEADER + env, STDIN_LIMIT + 1);
    if (input < 0) return fail(ERR_IO, "cannot read the network configuration from stdin", strerror(errno));
    if (input > (ssize_t)STDIN_LIMIT) return fail(ERR_IO, "network configuration too large", "over 1 MiB");
    frame[HEADER + env + (size_t)input] = 0;
    find_version((const char *)frame + HEADER + env);
    if (!strcmp(command, "VERSION")) {
        printf("{\"cniVersion\":\"%s\",\"supportedVersions\":" SUPPORTED "}\n", version);
        return 0;
    }

    struct header head = {{'W', 'V', 'C', 'N'}, htons(1), 0, {htonl((uint32_t)env), htonl((uint32_t)input)}};
    memcpy(frame, &head, HEADER);
    size_t length = HEADER + env + (size_t)input;
    int is_status = !strcmp(command, "STATUS"), is_del = !strcmp(command, "DEL");
    if (is_status && !access(KUBERNETES, F_OK)) return 0;
    if (is_of_process) unmount_abandoned();
    if (is_shown && mount_sandbox(netns, path)) {
        fail(ERR_NETNS, "cannot open CNI_NETNS", strerror(errno));
        unlink(path);
        return 1;
    }
    limit_time(is_status ? STATUS_TIMEOUT_S : is_del ? DEL_TIMEOUT_S : ADD_TIMEOUT_S);
    int code = ask_daemon(length, is_status && !is_planned() ? RESTART_MS : 0);
    limit_time(0);
    if (is_shown && !umount2(path, MNT_DETACH)) unlink(path);
    if (is_del && strcmp(name, "weave-ipam")) pass_del_on();
    if (code >= 0) return code;
    if (is_del)
        return spool(length) ? fail(ERR_TRY_AGAIN, "weave-net does not answer and the DEL cannot be stored", strerror(errno)) : 0;
    if (is_lenient || (is_status && is_planned())) return 0;
    if (is_status) return fail(ERR_NOT_AVAILABLE, "weave-net does not answer", SOCKET_PATH);
    if (strcmp(command, "ADD") && strcmp(command, "CHECK") && strcmp(command, "GC"))
        return fail(ERR_ENV, "unknown CNI_COMMAND", "one of ADD, DEL, CHECK, GC, STATUS, VERSION is expected");
    return fail(ERR_TRY_AGAIN, "weave-net does not answer; try again later", SOCKET_PATH);
}
