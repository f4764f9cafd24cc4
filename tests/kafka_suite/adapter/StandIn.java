package ketcd.adapter;

import java.lang.reflect.Field;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.util.Optional;
import sun.misc.Unsafe;

/**
 * Answers the calls that a test makes on an object inside Kafka's broker. A call that it cannot answer fails
 * the test with {@link LooksIntoBroker}.
 */
interface StandIn {
    /** The answer that lets Kafka's own method run. */
    Object RUN_ORIGINAL = new Object();

    /** The answer to a method that this stand-in does not have. */
    Object UNKNOWN = new Object();

    /** The field in which a class that {@link Patch} has changed keeps its stand-in. */
    String FIELD = "standIn";

    Object answer(Call call) throws Exception;

    /** A call of a method. The type of its result tells Scala's collections from Java's. */
    record Call(String method, Object[] arguments, Class<?> resultType) {
        @SuppressWarnings("unchecked")
        <T> T argument(int index) {
            return (T) arguments[index];
        }

        /** Wraps a value, which may be null, in the Optional or the Option that the method returns. */
        Object optional(Object value) {
            return resultType == Optional.class ? Optional.ofNullable(value) : scala.Option.apply(value);
        }

        /** Makes a result whose own methods are answered by a stand-in. */
        Object resultAnsweredBy(StandIn standIn) throws Exception {
            return StandIn.create(resultType, standIn);
        }
    }

    final class LooksIntoBroker extends RuntimeException {
        LooksIntoBroker(String what) {
            super("the adapter has no answer to " + what);
        }
    }

    default Object answerOrFail(String typeName, Call call) throws Exception {
        Object answer = answer(call);
        if (answer == UNKNOWN) {
            throw new LooksIntoBroker(typeName + "." + call.method());
        }
        return answer;
    }

    /** Creates an object of an interface, or of a class that {@link Patch} has changed. */
    static <T> T create(Class<T> type, StandIn standIn) throws Exception {
        if (type.isInterface()) {
            return type.cast(proxy(type, standIn));
        }

        // The constructors of these classes need the other parts of a running broker, so none is called.
        Field unsafe = Unsafe.class.getDeclaredField("theUnsafe");
        unsafe.setAccessible(true);
        Object instance = ((Unsafe) unsafe.get(null)).allocateInstance(type);
        type.getField(FIELD).set(instance, standIn);
        return type.cast(instance);
    }

    private static Object proxy(Class<?> type, StandIn standIn) {
        InvocationHandler handler = (self, method, arguments) -> switch (method.getName()) {
            case "hashCode" -> System.identityHashCode(self);
            case "equals" -> self == arguments[0];
            case "toString" -> type.getSimpleName();
            default -> standIn.answerOrFail(
                type.getSimpleName(), new Call(method.getName(), arguments, method.getReturnType()));
        };
        return Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, handler);
    }
}
