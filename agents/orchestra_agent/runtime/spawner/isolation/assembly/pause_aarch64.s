/* The source of `_AARCH64` in pause.py, which describes the program. */
    /* chdir */
    adr x0,empty_folder
    mov x8,#49
    svc #0
    /* chroot */
    adr x0,here
    mov x8,#51
    svc #0
    /* capset */
    adr x0,capability_header
    adr x1,no_capabilities
    mov x8,#91
    svc #0
    /* prctl(PR_SET_NO_NEW_PRIVS, 1) */
    mov x0,#38
    mov x1,#1
    mov x2,#0
    mov x3,#0
    mov x4,#0
    mov x8,#167
    svc #0
    /* prctl(PR_SET_DUMPABLE, 0) */
    mov x0,#4
    mov x1,#0
    svc #0
    /* prctl(PR_SET_PDEATHSIG, SIGKILL) */
    mov x0,#1
    mov x1,#9
    svc #0
    /* rt_sigaction(SIGCHLD) */
    mov x0,#17
    adr x1,ignore
    mov x2,#0
    mov x3,#8
    mov x8,#134
    svc #0
1:  /* ppoll, because aarch64 has no pause. */
    mov x0,#0
    mov x1,#0
    mov x2,#0
    mov x3,#0
    mov x4,#0
    mov x8,#73
    svc #0
    b 1b
    .balign 8
ignore:  /* A struct sigaction with the handler SIG_IGN. */
    .long 1, 0
no_capabilities:  /* The rest of that struct is also three empty sets of capabilities. */
    .zero 24
capability_header:  /* _LINUX_CAPABILITY_VERSION_3, and this process. */
    .long 0x20080522, 0
empty_folder:
    .asciz "/proc/self/fdinfo"
here:
    .asciz "."
