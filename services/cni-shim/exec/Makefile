# The one recipe of the host executable: static, so that it runs on any host of its architecture.
CC ?= cc
C_STANDARD ?= c23
CFLAGS ?= -O2
STRICT := -std=$(C_STANDARD) -D_GNU_SOURCE -Wall -Wextra $(if $(WERROR),-Werror)

build/weave-net: weave-net.c Makefile
	@mkdir -p build
	$(CC) $(STRICT) $(CFLAGS) -static -s -o $@.$$$$ $< && mv $@.$$$$ $@

# For tests: memory errors and undefined behaviour end the program.
build/weave-net-sanitized: weave-net.c Makefile
	@mkdir -p build
	$(CC) $(STRICT) -O1 -g -fsanitize=address,undefined -fno-sanitize-recover=all -o $@.$$$$ $< && mv $@.$$$$ $@
