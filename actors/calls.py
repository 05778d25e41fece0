"""Internal re-exports of call and story analysis, for the console, commands and reports."""

# ruff: noqa: PLC0414 - only public modules have `__all__`

from actors._calls.explanation import UNFINISHED as UNFINISHED
from actors._calls.explanation import explain as explain
from actors._calls.search import CallRecords as CallRecords
from actors._calls.search import files_as_source as files_as_source
from actors._calls.search import holds_between as holds_between
from actors._calls.search import memory_as_source as memory_as_source
from actors._calls.search import records_of as records_of
from actors._calls.search import with_silences as with_silences
from actors._calls.structure import CallStructure as CallStructure
from actors._episodes import STALL as STALL
from actors._episodes import Episode as Episode
from actors._episodes import story_outcome as story_outcome
from actors._fields import REASON as REASON
from actors._fields import ClockCheck as ClockCheck
from actors._hops import HopLog as HopLog
from actors._key_log import KeyEffect as KeyEffect
from actors._key_log import KeyLog as KeyLog
from actors._trace_files.clocks import clock_warnings as clock_warnings
from actors._trace_files.ids import client_name as client_name
from actors._views.calls import call_diagram as call_diagram
from actors._views.calls import calls_in as calls_in
from actors._views.calls import listed_calls as listed_calls
from actors._views.calls import tree as tree
from actors._views.period import TimeOfDay as TimeOfDay
from actors._views.period import parse_time as parse_time
from actors._views.story import episode_lines as episode_lines
from actors._views.story import episodes_in as episodes_in
from actors._views.story import gather as gather
from actors._vocabulary import Cause as Cause
from actors._vocabulary import Term as Term
from actors._vocabulary import Vocabulary as Vocabulary
