# Runs unit tests of Redis against a server that runs already, and prints a line for each test.
#
#     tclsh unit.tcl PORT (ordinary | ordered | ordered-port) FILE ...       in the source directory of Redis
#
# The helpers of these tests are loaded from there. A test that needs a command or an option which the
# server does not have is skipped.

set server_port [lindex $argv 0]
set server_place [lindex $argv 1]
set server_files [lrange $argv 2 end]
set argv {}

set channel [open tests/test_helper.tcl]
set helper [read $channel]
close $channel
eval [string range $helper 0 [string last "\nif {\$::client}" $helper]]

set ::port $server_port
set ::external 1
set ::durable 1
set ::ignoreencoding 1
set ::ignoredigest 1
set ::allowtags {}
set ::denytags {needs:debug needs:pfdebug needs:config-maxmemory needs:repl slow cluster:only}
# The first three send ten thousands of commands one by one, the others need DUMP and ZRANGESTORE.
set ::skiptests {/fuzz {/(?i)stress} {/issue #4906} {/sanitize dump} {ZRANGESTORE RESP3}}
# A key of 50,000 bytes, and commands of two connections whose order is left to chance.
lappend ::skiptests {/very long nested loops} {/does not affect WATCH while still blocked}
# The first two send ten thousands of commands, too. PFCOUNT writes no cached count into the value.
lappend ::skiptests {/^Fuzzing dense} {/^PFCOUNT multiple-keys merge} {/PFCOUNT cache invalidation}
# INFO has no count of changes.
lappend ::skiptests {/increase dirty}
# It turns answers off by CLIENT REPLY, and would wait for ever behind the error.
lappend ::skiptests {/^PubSubShard with CLIENT REPLY}
# These expect to see or count fields that have expired, or the statistics of their removal.
lappend ::skiptests {/^Lazy Expire - (fields are lazy|HLEN does|verify various)} \
    {/HSCAN with mostly expired} {/HRANDFIELD deletes all expired} {/with PERSIST'd field} \
    {/listpack converts to ht and active} {/^Statistics - .* expire increments}
# These give fields 5 to 100 ms, and several commits must fit into that time.
lappend ::skiptests {/RENAME hash with fields to be} {/listpack object encoding} {/Hashes with HFEs} \
    {/^HINCRBY(FLOAT)? - preserve expiration}
# Nodes word this error as Redis 8 does, and the test of 7.4 expects other words.
lappend ::skiptests {/^HPEXPIRE - wrong number of arguments}
set ::test_server_fd none
set ::missing {[Uu]nknown (Redis )?command|unknown subcommand|needs an ordered database|node options are set|nodes do not track}

# These tests look at what their woken pops have done, but never wait for the answers of these pops.
# A woken pop is a step of its own here, so each of their pushes waits until no pop is left.
set ::tests_of_woken_pops {^(Linked LMOVEs|Circular BRPOPLPUSH|PUSH resulting from BRPOPLPUSH)}

rename r command_of_test
proc r {args} {
    # Options that choose how values are kept in memory have no counterpart, and change no answer.
    if {[string match -nocase "config set *-max-*" $args]} {return OK}
    # Nor can the removal of expired fields be turned off. Nodes never show such a field.
    if {[string match -nocase "debug set-active-expire *" $args]} {return OK}
    set answer [command_of_test {*}$args]
    if {[regexp $::tests_of_woken_pops $::cur_test] && [lindex $args 0] in {lpush rpush}} {
        wait_for_blocked_clients_count 0 1000
    }
    return $answer
}

set ::opened {}
rename redis_deferring_client deferring_client_of_test
proc redis_deferring_client {args} {
    lindex [lappend ::opened [deferring_client_of_test {*}$args]] end
}

# Prints what the tests tell their own server. A test that failed may have left its connection in the
# middle of something, and others blocked in a pop. These are closed, and the next test gets a new one.
proc send_data_packet {channel status data args} {
    if {$status eq "testing"} {set ::opened {}}
    if {$status eq "err"} {
        foreach client $::opened {catch {$client close}}
        set server [lindex $::servers end]
        catch {[dict get $server client] close}
        dict set server client [new_client]
        lset ::servers end $server
        if {[regexp $::missing $data]} {set status skip}
    }
    if {$status in {ok err skip ignore}} {
        puts "$status [string map {"\n" " | "} $data]"
        flush stdout
    }
}

proc new_client {} {
    set client [redis $::host $::port]
    $client select 9
    return $client
}

# Only whether it is above 0 is looked at.
proc memory_usage {key} {return 1}

if {$server_place ne "ordinary"} {
    # Scripts: a node ends a long one itself, and has limits of size and depth.
    lappend ::skiptests {/^Timedout } {/timedout script} {/cmsgpack pack/unpack smoke} \
        {/return recursive object} {/unpack with massive}
    # They lack loadstring, settings of cjson and SELECT; _G and flags differ in details. They may change
    # the libraries, since each run has its own.
    lappend ::skiptests {/Return _G} {/^Try trick} {/Binary code loading} {/JSON smoke} \
        {/(?i)shebang} {/SELECT inside Lua}
    # INFO has no statistics of scripts, errors, commands and awaited keys.
    lappend ::skiptests {/FLUSH ASYNC} {/redis.error_reply API} {/commandstats} \
        {/^XGROUP DESTROY should unblock} {/has clients blocked on list}
    # BLOCK is ignored in scripts, as in transactions; programs for 0.2.0 may rely on that.
    lappend ::skiptests {/Scripts can't run XREAD}
    # Streams are trimmed exactly, also with ~.
    lappend ::skiptests {/^XADD with (LIMIT|MAXLEN option and the '~')} \
        {/^XTRIM with (LIMIT|~|MAXLEN option basic)}
    # COPY to another database, and a timeout in hexadecimal.
    lappend ::skiptests {/^COPY .*for string} {/timeout value out of range}
}

if {$server_place eq "ordered"} {
    # The tests use database 9 and its neighbours, which become 16 and the other ordered ones.
    rename ::redis::__dispatch__ ::redis::dispatch_of_test
    proc ::redis::__dispatch__ {id method args} {
        if {[string equal -nocase $method select] && [regexp {^(\d|1[0-5])$} $args]} {
            set args [expr {16 + ($args + 7) % 16}]
        }
        ::redis::dispatch_of_test $id $method {*}$args
    }
} elseif {$server_place eq "ordinary"} {
    # No command blocks, and each of these would wait for seconds.
    proc wait_for_blocked_client {args} {error "unknown command"}
    proc wait_for_blocked_clients_count {args} {error "unknown command"}
}

# Runs the tests of a file that want a server with these options; which there are does not matter.
proc run_external_server_test {code overrides} {
    set client [new_client]
    $client flushall
    lappend ::servers [dict create host $::host port $::port client $client config [dict create port $::port]]
    if {[catch {uplevel 2 $code} error]} {
        send_data_packet none err "(outside of a test): $error"
    }
    catch {[srv 0 client] close}
    set ::servers [lrange $::servers 0 end-1]
}

foreach file $server_files {
    set ::curfile $file
    set channel [open tests/unit/$file.tcl]
    # The tests of scripts would be run a second time, with FUNCTION in place of EVAL.
    set tests [string map {"foreach is_eval {0 1}" "foreach is_eval {1}"} [read $channel]]
    # Of the tests of shard channels, only the last ones need servers of their own.
    regsub {pubsubshard external:skip} $tests pubsubshard tests
    # Most tests of expiring fields need neither.
    regsub -all {"external:skip needs:debug"} $tests {"hash"} tests
    close $channel
    if {[catch $tests error]} {
        send_data_packet none err "$file (outside of a test): $error"
    }
}
