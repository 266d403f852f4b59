/* connect NAME PORT: connects to each address of a name, at once after the lookup.
 * It gives up before the kernel would repeat a SYN. */
#include <netdb.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

int main(int count, char **words)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
    struct timeval limit = {.tv_usec = 900000};
    if (count != 3)
        return 2;
    int error = getaddrinfo(words[1], words[2], &hints, &found);
    if (error) {
        fprintf(stderr, "%s\n", gai_strerror(error));
        return 1;
    }
    for (struct addrinfo *each = found; each; each = each->ai_next) {
        char address[64];
        int line = socket(each->ai_family, SOCK_STREAM, 0);
        setsockopt(line, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
        int failed = connect(line, each->ai_addr, each->ai_addrlen);
        close(line);
        getnameinfo(each->ai_addr, each->ai_addrlen, address, sizeof address, 0, 0, NI_NUMERICHOST);
        printf("%s %s\n", address, failed ? "failed" : "connected");
    }
    return 0;
}
