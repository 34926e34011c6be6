/* The source of `_ARM` in pause.py, which describes the program. */
.arch armv6
.arm
    /* chdir */
    adr r0,empty_folder
    mov r7,#12
    svc #0
    /* chroot */
    adr r0,here
    mov r7,#61
    svc #0
    /* capset */
    adr r0,capability_header
    adr r1,no_capabilities
    mov r7,#185
    svc #0
    /* prctl(PR_SET_NO_NEW_PRIVS, 1) */
    mov r0,#38
    mov r1,#1
    mov r2,#0
    mov r3,#0
    mov r4,#0
    mov r7,#172
    svc #0
    /* prctl(PR_SET_DUMPABLE, 0) */
    mov r0,#4
    mov r1,#0
    svc #0
    /* prctl(PR_SET_PDEATHSIG, SIGKILL) */
    mov r0,#1
    mov r1,#9
    svc #0
    /* rt_sigaction(SIGCHLD) */
    mov r0,#17
    adr r1,ignore
    mov r2,#0
    mov r3,#8
    mov r7,#174
    svc #0
1:  /* pause */
    mov r7,#29
    svc #0
    b 1b
ignore:  /* A struct sigaction with the handler SIG_IGN. */
    .long 1
no_capabilities:  /* The rest of that struct begins three empty sets of capabilities. */
    .zero 24
capability_header:  /* _LINUX_CAPABILITY_VERSION_3, and this process. */
    .long 0x20080522, 0
empty_folder:
    .asciz "/proc/self/fdinfo"
here:
    .asciz "."
